package clusterspec

import (
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/lazy"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// MaxPlatforms limits the platforms of a service. The managers refuse more, and [Platforms] returns none instead.
const MaxPlatforms = 64

var platformPattern = lazy.Regexp(`^[a-z0-9_-]{1,32}/[a-z0-9_-]{1,32}$`)

// IsPlatform reports whether text has the form "OS/ARCHITECTURE", with up to 32 characters each.
func IsPlatform(text string) bool { return platformPattern().MatchString(text) }

// Platforms returns the platforms of an image as a service stores them: sorted, with Go's names and without variants, which
// nodes do not report. listed has the form "OS/ARCHITECTURE[/VARIANT]". If one of them has no architecture or cannot be
// stored, the image may run anywhere, so the result is empty.
func Platforms(listed []string) (out []string) {
	for _, text := range listed {
		system, rest, _ := strings.Cut(strings.ToLower(text), "/")
		name, _, _ := strings.Cut(rest, "/")
		switch platform := system + "/" + Architecture(name); {
		case platform == "unknown/unknown": // data about the image, such as an attestation
		case !IsPlatform(platform):
			return nil
		default:
			out = append(out, platform)
		}
	}
	slices.Sort(out)
	if out = slices.Compact(out); len(out) > MaxPlatforms {
		return nil
	}
	return out
}

// Architecture returns Go's name of an architecture. Docker's clients also use those of the kernel and of Debian.
func Architecture(name string) string {
	switch name {
	case "x86_64", "x86-64":
		return "amd64"
	case "aarch64":
		return "arm64"
	case "i386", "i686":
		return "386"
	case "armhf", "armel", "armv6l", "armv7l", "armv8l":
		return "arm"
	}
	return name
}

// narrower has the 32-bit architecture whose images an agent accepts beside those of its own. It rejects all others, also
// on a host with an emulator.
var narrower = map[string]string{"amd64": "386", "arm64": "arm"}

// RunsOn reports whether a node with a system and an architecture accepts an image with the stored platforms. Without
// platforms, every node does.
func RunsOn(platforms []string, system, architecture string) bool {
	own := Architecture(architecture)
	return len(platforms) == 0 || slices.ContainsFunc(platforms, func(platform string) bool {
		s, a, _ := strings.Cut(platform, "/")
		return s == system && (a == own || a == narrower[own])
	})
}

// SetPlatforms replaces the platforms of a template. It removes a placement that had nothing else.
func SetPlatforms(t *modelv1.TaskTemplate, platforms []string) {
	if slices.Equal(t.GetPlacement().GetPlatforms(), platforms) {
		return
	}
	if t.Placement == nil {
		t.Placement = &modelv1.Placement{}
	}
	if t.Placement.Platforms = platforms; proto.Size(t.GetPlacement()) == 0 {
		t.Placement = nil
	}
}
