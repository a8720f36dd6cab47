#!/usr/bin/env bash
# wine.sh DIR creates a root directory of Debian 13 with Wine, as root. Programs of Go need Wine 9 or later, and Debian 12 has Wine 8.
set -euo pipefail
rm -rf --one-file-system "$1"
mkdir -p "${1%/*}"
mmdebstrap --variant=apt --include=wine,wine64 --dpkgopt='path-exclude=/usr/share/locale/*' --dpkgopt='path-exclude=/usr/share/doc/*' trixie "$1"
