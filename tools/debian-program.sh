#!/usr/bin/env bash
# debian-program.sh FILE PACKAGE... writes a program of Debian to FILE, which has the program's name. It takes the first of the
# packages that this release of Debian has. It installs nothing, so no daemon of the package starts.
set -euo pipefail
out=$(realpath -m "$1") && shift
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
apt-get -qq update
for package; do
	! apt-get -qq -o APT::Sandbox::User=root download "$package" 2>>errors || break
done
compgen -G '*.deb' >/dev/null || { cat errors >&2 && exit 1; }
dpkg-deb -x ./*.deb .
install -D -m 0755 "usr/bin/${out##*/}" "$out"
