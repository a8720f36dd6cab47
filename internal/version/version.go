// Package version contains the version of this binary, and the highest feature level that it supports.
//
// The file VERSION is the only source of the version. In the commit of a release it has a plain version, such as v0.2.0.
// In all other commits it names the next release and ends in "-0". Their builds append the time and the hash of the commit,
// so that they sort by time, before that release.
package version

import (
	_ "embed" // for VERSION
	"runtime/debug"
	"strings"

	"github.com/skep-project/skep/internal/lazy"
)

//go:embed VERSION
var versionFile string

// Version is the version of this binary. The Makefile lets the linker set it, because tools/version.sh also finds the commit in
// worktrees and archives.
var Version string

// ReleaseKey is the public key that signs releases, as "ssh-ed25519 AAAA...". "make release" lets the linker set it. It is
// empty in other builds and in an unsigned release.
var ReleaseKey string

func init() {
	if Version == "" {
		info, _ := debug.ReadBuildInfo()
		Version = ofBuild(strings.TrimSpace(versionFile), info)
	}
}

// ofBuild returns the version of a build whose file VERSION contains base. info is nil if the build has no information.
func ofBuild(base string, info *debug.BuildInfo) string {
	if info == nil {
		return base
	}
	settings := map[string]string{}
	for _, s := range info.Settings {
		settings[s.Key] = s.Value
	}
	version := base
	if commit := commitOf(info.Main.Version, settings); commit != "" && strings.HasSuffix(base, "-0") {
		version += "." + commit
	}
	if settings["vcs.modified"] == "true" {
		version += "+dirty"
	}
	return version
}

// pseudoVersionEnd matches the time and the hash in the version that Go gives to a commit without a tag.
var pseudoVersionEnd = lazy.Regexp(`[0-9]{14}-[0-9a-f]{12}$`)

// commitOf returns "TIME-HASH", or "" if the build does not name its commit. A build in a clone names it in its settings,
// "go install MODULE@COMMIT" only in the version of the module.
func commitOf(moduleVersion string, settings map[string]string) string {
	if hash := settings["vcs.revision"]; len(hash) >= 12 {
		digits := strings.NewReplacer("-", "", "T", "", ":", "", "Z", "") // Go records the time as RFC 3339, in UTC
		return digits.Replace(settings["vcs.time"]) + "-" + hash[:12]
	}
	return pseudoVersionEnd().FindString(moduleVersion)
}

// FeatureLevel is the highest feature level that this binary supports (see
// internal/featurelevel). A release increases it by one if it writes data that older
// versions cannot read.
const FeatureLevel uint32 = 7
