# shellcheck shell=bash
# The scripts of "make release-check" read this file. It takes their argument, the folder of a release, and checks its sums.
set -euo pipefail
die() { echo "${0##*/}: $*" >&2 && exit 1; }
[ $# = 1 ] || die 'want one argument, the folder of a release'
[ -f "$1/SHA256SUMS" ] || die "$1 has no release: run \"make release\", or name its folder in RELEASE"
release=$(realpath "$1") version=$(<"$1/VERSION")
(cd "$release" && sha256sum --check --quiet SHA256SUMS)
cd "$(dirname "$0")/../.."
work=$(mktemp -d)
trap 'rm -rf --one-file-system "$work"' EXIT

ok() { echo "ok      $*"; }
# same WHAT GOT WANT ends the check if the two differ.
same() {
	[ "$2" = "$3" ] || die "$1: got"$'\n'"$2"$'\n'"want"$'\n'"$3"
	ok "$1"
}
