#!/usr/bin/env bash
# changed.sh COMMIT prints the packages that differ from COMMIT, uncommitted and new files
# included, and the packages whose tests depend on these, one a line. It prints nothing if
# no file differs.
#
# changed.sh --own COMMIT prints only the directories in which a Go file differs, as ./DIR.
set -euo pipefail
own=false
[ "$1" != --own ] || { own=true && shift; }

base=$(git merge-base HEAD "$1") || { echo "compare with $1: no common commit; name another with BASE=origin/main" >&2; exit 1; }
files=$(git -c core.quotePath=false diff --name-only --no-renames "$base" && git -c core.quotePath=false ls-files --others --exclude-standard)
[ -n "$files" ] || exit 0
if $own; then
	sed -n 's|\(.*\)/[^/]*\.go$|./\1|p' <<<"$files" | sort -u
	exit
fi
if grep -qxE 'go\.(mod|sum)' <<<"$files"; then
	go list -tags lab ./...
	exit
fi

# package_of PATH: the directory of the package to which a path belongs, if there is one.
package_of() {
	local dir=$1
	while [ "$dir" != . ] && ! compgen -G "$dir/*.go" >/dev/null; do dir=$(dirname "$dir"); done
	[ "$dir" = . ] || echo "./$dir"
}

# readers_of PATH: the packages whose tests or scripts name a document.
readers_of() {
	local reader
	{ git grep -lF "$(basename "$1")" -- '*_test.go' '*.txtar' || true; } |
		while read -r reader; do package_of "$(dirname "$reader")"; done
}

# code are the packages that differ, and tests those of which only the tests can give another result.
code=() tests=(./internal/arch) # which checks all sources and documents
while read -r file; do
	case $file in
	tools/verify/*) tests+=(./internal/verifier) ;;
	tools/restic/*) tests+=(./cli/backuptask) ;;
	tools/runtime/*) code+=(./agent/containerd) ;;
	tools/nfpm/* | tools/release/* | integration/vm/*.sh) tests+=(./integration/lab/deb) ;;
	packaging/*) tests+=(./integration/lab/deb) ;;& # also a package like any other
	tools/dockerclients/*) tests+=(./integration/lab/docker) ;;
	tools/offline.sh) tests+=(./integration/browser) ;;
	tools/rclone/*) tests+=(./integration/lab/backups) ;;
	tools/cfssl/*) tests+=(./integration/cli) ;;
	Makefile | tools/make/* | tools/changed.sh | tools/machine-packages.sh | tools/fuzz.sh | tools/passed.sh | tools/progress.sh) tests+=(./integration/cmd/testtable) ;;
	tools/*) ;; # modules of their own
	agent/guard/guardinit/testdata/*) code+=(./agent/guard/guardtest) tests+=(./agent/guard/guardinit) ;; # a program that tests build
	*/testdata/*) tests+=("$(package_of "${file%%/testdata/*}")") ;;
	*_test.go) tests+=("$(package_of "$(dirname "$file")")") ;;
	*.md) tests+=(./cli $(readers_of "$file")) ;;
	*) code+=("$(package_of "$(dirname "$file")")") ;;
	esac
done <<<"$files"

list() { printf '%s\n' "$@" | sed '/^$/d' | sort -u | xargs -r go list -e -tags lab -f '{{.ImportPath}}'; }
changed=$(list "${code[@]}")
{
	echo "$changed"
	list "${tests[@]}"
	# The name of a test binary ends in ".test".
	[ -z "$changed" ] || go list -tags lab -test -f '{{.ImportPath}}{{range .Deps}} {{.}}{{end}}' ./... |
		awk -v changed="$changed" '
			BEGIN { split(changed, list, "\n"); for (i in list) differs[list[i]] }
			$1 ~ /\.test$/ { for (i = 2; i <= NF; i++) if ($i in differs) { sub(/\.test$/, "", $1); print $1; next } }'
} | sed '/^$/d' | sort -u
