#!/usr/bin/env bash
# rpm.sh BIN NFPM OUT makes an rpm, as deb.sh makes a Debian package. The runc in BIN must be static.
set -euo pipefail
. "$(dirname "$0")/stage.sh"

# SELinux lets a daemon run unconfined only from a folder for programs, and /usr/lib is for libraries.
install -d "$tree/usr/libexec/skep"
for program in "$tree"/usr/lib/skep/*; do
	mv "$program" "$tree/usr/libexec/skep/"
	ln -s "../../libexec/skep/${program##*/}" "$program"
done
ctl completion zsh | text usr/share/zsh/site-functions/_ctl
put 0644 "${LICENSES:-LICENSE}" usr/share/licenses/skep/LICENSES.txt
case $ARCH in
amd64) machine=x86_64 ;;
arm64) machine=aarch64 ;;
*) echo "rpm.sh: no package for $ARCH: want amd64 or arm64" >&2 && exit 1 ;;
esac
pack rpm "skep-$VERSION-1.$machine.rpm"
