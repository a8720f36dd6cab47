#!/bin/bash
# arm64-runc.sh FILE builds a static runc for arm64, with the current C libraries of Debian 12.
set -euo pipefail
. packaging/release/debian.sh
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
debian_open "$work/apt" arm64
debian_unpack "$work/libraries" libc6 libc6-dev libseccomp2 libseccomp-dev linux-libc-dev
cd tools/runtime
../../packaging/release/runc.sh arm64 "$work/libraries" "$1"
