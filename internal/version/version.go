// Package version contains the version of this binary, and the highest feature level that it supports.
package version

import "runtime/debug"

// Version is the version of this binary. It is that of the module, which Go takes from the tag or the commit, or "dev". The
// Makefile lets the linker set it, because tools/version.sh also finds it in worktrees and archives.
var Version string

// ReleaseKey is the public key that signs releases, as "ssh-ed25519 AAAA...". "make release" lets the linker set it. It is
// empty in other builds and in an unsigned release.
var ReleaseKey string

func init() {
	if Version == "" {
		info, _ := debug.ReadBuildInfo()
		Version = ofBuild(info)
	}
}

func ofBuild(info *debug.BuildInfo) string {
	if info == nil || info.Main.Version == "" || info.Main.Version == "(devel)" {
		return "dev"
	}
	return info.Main.Version
}

// FeatureLevel is the highest feature level that this binary supports (see
// manager/featurelevel). A release increases it by one if it writes data that older
// versions cannot read.
const FeatureLevel uint32 = 4
