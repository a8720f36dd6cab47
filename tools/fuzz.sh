#!/usr/bin/env bash
# Runs every fuzz target of the module, each package's after one build of it.
# Usage: fuzz.sh DURATION  each for that long, guided by coverage
#        fuzz.sh COUNTx    each so many times, by chance alone: a build that sees
#                          coverage would take longer than the whole pass
set -euo pipefail

# targets BINARY ARGS...: runs those of a package, in its directory.
targets() {
	local target output failed
	for target in $("$1" -test.list '^Fuzz'); do
		failed=0
		output=$("$1" -test.run '^$' -test.fuzz "^$target\$" "${@:2}") || failed=1
		echo "$output"
		[ $failed = 0 ] || only_out_of_time "$output" || return
	done
}

# only_out_of_time OUTPUT: Go 1.26 can report the end of -fuzztime as a failure, by a race between two contexts in
# internal/fuzz. A failure of a target has further lines, which name its input.
only_out_of_time() {
	[ "$(sed '0,/^--- FAIL: /d' <<<"$1")" = $'    context deadline exceeded\nFAIL' ]
}

packages() {
	grep -rlE '^func Fuzz[A-Z]' --include='*_test.go' --exclude-dir=tools . | xargs -n 1 dirname | sort -u
}

case ${1:-} in
within) # what "go test" runs in place of a package's binary: COUNTx BINARY ...
	none=$(mktemp -d)
	trap 'rm -rf "$none"' EXIT
	targets "$3" -test.fuzztime "$2" -test.fuzzcachedir "$none" -test.parallel 1
	;;
*x)
	packages | xargs go test -count=1 -vet=off -ldflags=-w -exec "$(realpath "$0") within $1"
	;;
?*)
	bin=$(mktemp -d)
	trap 'rm -rf "$bin"' EXIT
	corpora=$(go env GOCACHE)/fuzz
	packages | while read -r dir; do
		path=$(go list "$dir")
		echo "== $path"
		go test -c -vet=off -ldflags=-s -fuzz . -o "$bin/test" "$dir"
		# By default, Go spends up to a minute on shortening each input that finds new coverage.
		(cd "$dir" && targets "$bin/test" -test.fuzztime "$1" -test.fuzzminimizetime 1x -test.fuzzcachedir "$corpora/$path" </dev/null)
	done
	;;
*)
	echo 'usage: fuzz.sh DURATION | COUNTx' >&2
	exit 2
	;;
esac
