#!/usr/bin/env bash
# machine-packages.sh prints, as ./DIR, the packages whose tests do more than "make test" shows or depend on more than Go
# code: they state needs with internal/testenv, also through a helper, or they or their package run other programs.
set -euo pipefail
module=$(go list -m)

# The name of a test binary ends in ".test".
go list -tags lab -test -f '{{.ImportPath}} {{join .Imports " "}} {{join .TestImports " "}} {{join .XTestImports " "}} | {{join .Deps " "}} ' ./... |
	awk -F '|' -v module="$module" '
		{ name = $1; sub(/ .*/, "", name); binary = sub(/\.test$/, "", name) }
		binary ? index($2, " " module "/internal/testenv ") : index($1, " os/exec ") || index($1, " " module "/internal/subprocess ") {
			sub(/_test$/, "", name)
			print "." substr(name, length(module) + 1)
		}' | sort -u
