#!/usr/bin/env bash
# passed.sh keeps the commit at which each part of a release's tests has last passed, in one file per part below the folder $PASSED.
#
#   passed.sh sources                  prints the current commit, or nothing if a file differs from it
#   passed.sh begin PART               forgets the earlier result, so that a failure replaces a success
#   passed.sh end PART COMMIT          records the commit that "sources" has printed before the build, if it still prints that one
#   passed.sh check PART[=PATH,...]... prints the commit of each part, and fails if one of them has to run again
#
# A part need not run again after each fix. Its result counts until the version, a dependency or one of its paths changes. The path "."
# therefore requires the current sources. Only a person can tell which other parts a fix touches.
set -euo pipefail

dependencies=(go.mod tools/runtime tools/restic/go.mod tools/verify/go.mod)

# version_at COMMIT prints the release that the commit is, or that it leads to.
version_at() { git show "$1:internal/version/VERSION" | sed 's/-0$//'; }

sources() {
	local changes
	if changes=$(git status --porcelain --untracked-files=normal 2>/dev/null) && [ -z "$changes" ]; then git rev-parse HEAD; fi
}

# objection COMMIT PATH... prints why a result from the commit does not count, or nothing.
objection() {
	local commit=$1 changed
	shift
	if [ -z "$commit" ]; then
		echo 'has not passed'
	elif ! git merge-base --is-ancestor "$commit" HEAD 2>/dev/null; then
		echo 'has passed on another branch'
	elif [ "$(version_at "$commit")" != "$(version_at HEAD)" ]; then
		echo "has passed for $(version_at "$commit")"
	elif changed=$(git diff --name-only "$commit" HEAD -- "${dependencies[@]}" "$@") && [ -n "$changed" ]; then
		echo "has passed before a change of ${changed%%$'\n'*}"
	fi
}

check() {
	local argument part paths commit why missing=()
	printf 'part\tcommit\tlater commits\n'
	for argument in "$@"; do
		IFS='=,' read -r -a paths <<<"$argument"
		part=${paths[0]}
		commit=$(cat "$PASSED/$part" 2>/dev/null || true)
		why=$(objection "$commit" "${paths[@]:1}")
		if [ -n "$why" ]; then
			echo "$part $why" >&2
			missing+=("$part")
		else
			printf '%s\t%s\t%s\n' "$part" "${commit:0:12}" "$(git rev-list --count "$commit..HEAD")"
		fi
	done
	[ ${#missing[@]} = 0 ] || { echo "run: make ${missing[*]}" >&2; exit 1; }
}

case ${1-} in
sources) sources ;;
begin) rm -f "$PASSED/$2" ;;
end)
	if [[ -n ${3-} && $(sources) == "$3" ]]; then
		mkdir -p "$PASSED" && echo "$3" >"$PASSED/$2"
	fi
	;;
check) shift && check "$@" ;;
*) echo 'usage: PASSED=FOLDER passed.sh sources | begin PART | end PART COMMIT | check PART[=PATH,...]...' >&2 && exit 2 ;;
esac
