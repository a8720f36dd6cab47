#!/usr/bin/env bash
# sigstore-root.sh check|update compares the root in skep-verify with that of the public Sigstore, or replaces it. The Sigstore
# project publishes its root in the npm package @sigstore/tuf.
set -euo pipefail
cd "$(dirname "$0")/../.."
ours=tools/verify/trusted_root.json
[[ ${1-} == check || ${1-} == update ]] || { echo "usage: ${0##*/} check|update" >&2 && exit 2; }
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# Without a version, npm takes the newest one that runs on the installed Node.js.
package=@sigstore/tuf@$(npm view @sigstore/tuf version)
tar -xzOf "$work/$(cd "$work" && npm pack --silent --ignore-scripts "$package")" package/seeds.json |
	jq -er '.["https://tuf-repo-cdn.sigstore.dev"].targets["trusted_root.json"]' | base64 -d >"$work/root"
if [ "$1" = update ]; then
	cp "$work/root" $ours
elif ! diff $ours "$work/root"; then
	echo "${0##*/}: $package has another root of Sigstore; review the difference, run \"$0 update\", and commit" >&2 && exit 1
fi
echo "ok      the root of Sigstore is that of $package"
