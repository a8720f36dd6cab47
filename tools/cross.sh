#!/usr/bin/env bash
# cross.sh SYSTEM/ARCH... builds ctl for each, and vets its packages once for each system. It keeps no program.
set -euo pipefail
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# Nobody runs these programs, and the compiler is faster without optimizations.
quick='-gcflags=all=-N -l -dwarf=false'
declare -A vetted
for target; do
	export GOOS=${target%/*} GOARCH=${target#*/}
	go build "$quick" -ldflags '-s -w' -o "$work/ctl" ./cmd/ctl
	[ -z "${vetted[$GOOS]-}" ] || continue
	vetted[$GOOS]=yes
	packages=$(go list -deps -f '{{if and .Module .Module.Main}}{{.ImportPath}}{{end}}' ./cmd/ctl)
	# The tests need Linux, so an overlay hides them.
	tests=$(go list -f '{{range .TestGoFiles}}"{{$.Dir}}/{{.}}":"",{{end}}{{range .XTestGoFiles}}"{{$.Dir}}/{{.}}":"",{{end}}' $packages)
	echo "{\"Replace\":{${tests%,}}}" >"$work/overlay.json"
	go vet "$quick" -overlay "$work/overlay.json" $packages
done
