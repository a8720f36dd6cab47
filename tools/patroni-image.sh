#!/usr/bin/env bash
# patroni-image.sh DOCKERFILE ARCHIVE writes the files of the image of examples/postgresql-ha as a compressed tar archive.
# It needs no Docker: it runs the one RUN of the Dockerfile in a minimal Debian 13, with downloaded packages and without a network.
set -euo pipefail
RUN=$(sed -n '/^RUN /,$p' "$1" | sed '1s/^RUN //')
PACKAGES=$(sed -n 's/.*--no-install-recommends \([^\\]*\).*/\1/p' "$1")
export RUN PACKAGES
mkdir -p "$(dirname "$2")"
# The tests do not need PostgreSQL's JIT compiler, which is a third of the size.
# shellcheck disable=SC2016 # mmdebstrap runs the hooks in a shell
mmdebstrap --quiet --variant=minbase --format=tar --dpkgopt=force-unsafe-io --aptopt='Acquire::Retries "0"' \
	--dpkgopt='path-exclude=/usr/share/doc/*' --dpkgopt='path-exclude=/usr/share/locale/*' \
	--customize-hook='APT_CONFIG=$MMDEBSTRAP_APT_CONFIG apt-get -qq -o Acquire::Retries=3 install --download-only --no-install-recommends $PACKAGES' \
	--customize-hook='unshare --net chroot "$1" sh -c "$RUN" >/dev/null' \
	--customize-hook='rm "$1"/usr/lib/*/libLLVM* "$1"/usr/lib/*/libz3* "$1"/usr/lib/postgresql/*/lib/llvmjit.so' \
	trixie - | gzip -1 >"$2.new"
mv "$2.new" "$2"
