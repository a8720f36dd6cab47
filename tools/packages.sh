#!/usr/bin/env bash
# packages.sh SIGN=PACKAGE... installs those of the Debian packages whose sign is missing. A sign is a command, the absolute
# path of a file, or NAME.pc for a library that pkg-config finds. If all are present, the script does not use the network.
set -euo pipefail
PATH=$PATH:/usr/sbin:/sbin

has() {
	case $1 in
	/*) [ -e "$1" ] ;;
	*.pc) pkg-config --exists "${1%.pc}" 2>/dev/null ;;
	*) command -v "$1" >/dev/null ;;
	esac
}
missing=()
for pair in "$@"; do
	has "${pair%%=*}" || missing+=("${pair#*=}")
done
[ ${#missing[@]} -gt 0 ] || exit 0

if [ "$(id -u)" -ne 0 ] || ! command -v apt-get >/dev/null; then
	echo "packages are missing; as root, install what Debian calls: ${missing[*]}" >&2
	exit 1
fi
echo "installing the packages ${missing[*]}"
export DEBIAN_FRONTEND=noninteractive
for try in 1 2 3; do
	if apt-get -qq update && apt-get -qq -o DPkg::Lock::Timeout=300 install -y --no-install-recommends "${missing[@]}" >/dev/null; then
		exit 0
	fi
	echo "apt-get: try $try did not succeed" >&2
	sleep $((try * 5))
done
exit 1
