#!/usr/bin/env bash
# release.sh [--key FILE | --unsigned-for FILE] OUT builds the release of the current commit in the new folder OUT. "make release"
# calls it. With --unsigned-for, the release names a public key and has no signature; all other files are those of --key.
set -euo pipefail
die() { echo "release: $*" >&2 && exit 1; }

key='' sign='' public=''
case $1 in
--key) key=$2 sign=yes && shift 2 ;;
--unsigned-for) key=$2 && shift 2 ;;
esac
out=$(realpath -m "$1")
version=$(tools/version.sh)
case $version in
*+dirty) die 'files are changed or new: commit or remove those that "git status" lists' ;;
*-*) die "$version is no release: commit a plain version in internal/version/VERSION, see docs/dev/release.md" ;;
esac
[ -e .git ] || die 'this folder is no clone: a release is built from its commit'
[ ! -e "$out" ] || die "$out exists: remove it first"

mkdir -p "${out%/*}"
work=$(mktemp -d) next=$(mktemp -d "$out.XXXXXX")
trap 'rm -rf "$work" "$next"' EXIT

if [ -n "$key" ]; then
	[ -r "$key" ] || die "cannot read the key $key"
	if grep -q 'PRIVATE KEY' "$key"; then
		public=$(ssh-keygen -y -f "$key") || die "cannot read the key $key"
	else
		public=$(<"$key")
	fi
	public=$(grep -m 1 -oE '(^|[^-])ssh-ed25519 AAAA[A-Za-z0-9+/]+' <<<"$public" | grep -o 'ssh-.*') ||
		die "$key is no Ed25519 key: make one with \"ssh-keygen -t ed25519\""
	# Now, and not after the build.
	[ -z "$sign" ] || ssh-keygen -q -Y sign -n skep-release-test -f "$key" </dev/null >/dev/null || die "cannot sign with $key: for a public key, \"ssh-add\" the private one"
fi

# A new clone has no ignored files, and its modes and line ends do not depend on the settings of this user.
umask 022
(
	export GIT_CONFIG_GLOBAL=/dev/null GIT_CONFIG_NOSYSTEM=1
	git init -q "$work/src"
	git push -q --no-verify --receive-pack='git -c receive.shallowUpdate=true receive-pack' "$work/src" HEAD:refs/release/head
	cd "$work/src"
	git checkout -q --detach refs/release/head
	packaging/release/build.sh "$version" "$public" "$next"
)

if [ -n "$sign" ]; then
	ssh-keygen -q -Y sign -n skep-release -f "$key" "$next/SHA256SUMS"
	ssh-keygen -q -Y verify -f "$next/skep.signers" -I release@skep -n skep-release -s "$next/SHA256SUMS.sig" <"$next/SHA256SUMS"
fi
chmod 0755 "$next"
mv -T "$next" "$out"
echo "release: $version is in $out$([ -n "$sign" ] || echo ', without a signature')"
