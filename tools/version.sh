#!/usr/bin/env bash
# version.sh prints the version of the sources in the current folder, as Go gives it to "go build" and "go install":
#
#   v0.1.0                                  the commit with this tag
#   v0.1.1-0.20261223034703-f9170e3bf2f6    a later commit, with its time
#   v0.0.0-20261223034703-f9170e3bf2f6      a commit before the first tag
#
# "+dirty" follows if files are changed or new. Go's own answer is missing in a worktree, in an archive and with
# -buildvcs=false.
set -euo pipefail
export LC_ALL=C
number='(0|[1-9][0-9]*)'
tag="^v[01]\\.$number\\.$number(-[0-9A-Za-z.-]+)?\$"

if [ ! -e .git ] || ! commit=$(TZ=UTC git log -1 --no-show-signature --date=format-local:%Y%m%d%H%M%S --format='%cd-%H'); then
	archived='$Format:%(describe:tags=true,match=v*)$' # "git archive" fills it in
	[[ $archived =~ $tag && ! $archived =~ -[0-9]+-g[0-9a-f]+$ ]] && echo "$archived" || echo dev
	exit
fi
newest() { git -c versionsort.suffix=- tag --sort=version:refname "$@" HEAD | { grep -E "$tag" || true; } | tail -n 1; }
version=$(newest --points-at)
if [ -z "$version" ]; then
	before=$(newest --merged)
	case $before in
	'') version=v0.0.0- ;;
	*-*) version=$before.0. ;;
	*) version=${before%.*}.$((${before##*.} + 1))-0. ;;
	esac
	version+=${commit:0:27}
fi
[ -z "$(git --no-optional-locks status --porcelain)" ] || version+=+dirty
echo "$version"
