package release

import (
	"cmp"

	"golang.org/x/mod/semver"

	"github.com/skep-project/skep/internal/lazy"
)

// described matches a version from "git describe": a tag, and the number of commits after it.
var described = lazy.Regexp(`^(.*?)(?:-([0-9]+)-g[0-9a-f]+)?(?:-dirty)?$`)

// ofCommit matches the end of the version of a build between releases: v0.2.0-0, or one with the time and the hash of its commit.
var ofCommit = lazy.Regexp(`(-0|[-.][0-9]{14}-[0-9a-f]+)$`)

// IsVersion reports whether text can be the version of a release, such as v0.1.0 or v0.2.0-rc1.
func IsVersion(text string) bool {
	tag, _ := split(text)
	return tag == text && text != "" && semver.Canonical(text) == text && !ofCommit().MatchString(text)
}

func split(version string) (tag, commits string) {
	m := described().FindStringSubmatch(version)
	if m == nil { // it has several lines
		return "", ""
	}
	return m[1], m[2]
}

// Compare returns -1 if the version a is older than b, and 1 if it is newer. ok is false for versions without an order, such as
// the hashes of two commits.
func Compare(a, b string) (order int, ok bool) {
	tagA, commitsA := split(a)
	tagB, commitsB := split(b)
	if !semver.IsValid(tagA) || !semver.IsValid(tagB) {
		return 0, a == b
	}
	return cmp.Or(semver.Compare(tagA, tagB), cmp.Compare(len(commitsA), len(commitsB)), cmp.Compare(commitsA, commitsB)), true
}
