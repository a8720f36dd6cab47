#!/usr/bin/env bash
# deb.sh BIN NFPM OUT makes a Debian package in the directory OUT of ctl,
# containerd, its shim, runc, skep-verify and skep-restic in the directory BIN, by the program NFPM
# (tools/nfpm), and prints its name. Equal programs and an equal
# SOURCE_DATE_EPOCH (the commit's time, if unset) give equal bytes.
set -euo pipefail
. "$(dirname "$0")/stage.sh"

ctl completion zsh | text usr/share/zsh/vendor-completions/_ctl
doc=usr/share/doc/skep
put 0644 packaging/deb/copyright $doc/copyright
[ -z "${LICENSES-}" ] || zip $doc/LICENSES.txt.gz <"$LICENSES"
put 0644 packaging/deb/lintian-overrides usr/share/lintian/overrides/skep
zip $doc/changelog.Debian.gz <<EOF
skep ($VERSION-1) unstable; urgency=medium

  * What changed is in changelog.gz.

 -- Skep maintainers <skep-project@users.noreply.github.com>  $(LC_ALL=C date -u -R -d "@$SOURCE_DATE_EPOCH")
EOF
pack deb "skep_$VERSION-1_$ARCH.deb"
