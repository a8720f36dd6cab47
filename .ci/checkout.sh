#!/usr/bin/env bash
# checkout.sh DIR COMMIT makes DIR a clean checkout of a commit of this repository. Files that
# are equal in the former commit keep their time.
set -euo pipefail
dir=$1 head=$2
shallow=$(git rev-parse --is-shallow-repository)

# A push reads a repository of another user, and a shallow one; a fetch refuses both.
bring() {
	git -C "$dir" config receive.shallowUpdate true &&
		git push --quiet --no-verify --force "$dir" "$head:refs/ci/head" &&
		git -C "$dir" checkout --quiet --force --detach refs/ci/head &&
		git -C "$dir" clean --quiet -ffdx
}

# A checkout with less history, or one that a killed run has left, is made anew.
if [ "$(git -C "$dir" rev-parse --is-shallow-repository 2>/dev/null)" != "$shallow" ] || ! bring 2>/dev/null; then
	rm -rf "$dir"
	git init --quiet "$dir"
	bring
fi
[ "$(git -C "$dir" rev-parse HEAD)" = "$head" ]
