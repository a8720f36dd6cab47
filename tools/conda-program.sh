#!/usr/bin/env bash
# conda-program.sh FILE PACKAGE=VERSION writes a program of conda-forge to FILE, which has the name of the program.
set -euo pipefail
name=${1##*/}
if ! command -v micromamba >/dev/null; then
	echo "get $2 from conda-forge: micromamba is not in PATH; install it, or put $name at $1" >&2
	exit 1
fi
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
micromamba create -y -p "$dir/env" -c conda-forge "$2"
install -D -m 0755 "$dir/env/bin/$name" "$1.part"
mv "$1.part" "$1"
