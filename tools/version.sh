#!/usr/bin/env bash
# version.sh prints the version of the sources in the current folder, as internal/version finds it after "go build" in a clone:
#
#   v0.2.0                                  a release: the content of internal/version/VERSION
#   v0.2.0-0.20261223034703-f9170e3bf2f6    the file ends in "-0": a commit before that release, with its time
#
# "+dirty" follows if files are changed or new. Go does not record the commit in a worktree, in an archive and with -buildvcs=false.
set -euo pipefail
version=$(<internal/version/VERSION) dirty=''

if [ -e .git ] && commit=$(git log -1 --no-show-signature --format='%ct %H'); then
	[ -z "$(git --no-optional-locks status --porcelain)" ] || dirty=+dirty
else
	commit='$Format:%ct %H$' # "git archive" fills it in
fi
if [[ $version == *-0 && $commit =~ ^([0-9]+)\ ([0-9a-f]{12}) ]]; then
	version+=.$(date -u -d "@${BASH_REMATCH[1]}" +%Y%m%d%H%M%S)-${BASH_REMATCH[2]}
fi
echo "$version$dirty"
