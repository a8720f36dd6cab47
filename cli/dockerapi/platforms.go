package dockerapi

import (
	"cmp"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-project/skep/internal/clusterspec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// platformsFromDocker translates the platforms of a placement. An empty system or architecture matches every node, and the
// docker command sends an empty architecture for arm.
func platformsFromDocker(all []swarm.Platform) []string {
	var listed []string
	for _, p := range all {
		listed = append(listed, cmp.Or(p.OS, "linux")+"/"+p.Architecture)
	}
	return clusterspec.Platforms(listed)
}

func platformsToDocker(all []string) (out []swarm.Platform) {
	for _, text := range all {
		system, architecture, _ := strings.Cut(text, "/")
		out = append(out, swarm.Platform{OS: system, Architecture: architecture})
	}
	return out
}

// platformsAfter returns the platforms for the request of an update. shown is the stored template as clients get it. They send
// its platforms back with any image, unless they have asked the registry, which also gives the image a digest.
func platformsAfter(stored, shown, want *modelv1.TaskTemplate) []string {
	sent, image := want.GetPlacement().GetPlatforms(), want.GetContainer().GetImage()
	switch {
	case !slices.Equal(sent, shown.GetPlacement().GetPlatforms()):
		return sent
	case image == shown.GetContainer().GetImage() || sameImage(image, stored.GetContainer().GetImage()):
		return stored.GetPlacement().GetPlatforms()
	case strings.Contains(image, "@"):
		return sent
	}
	return nil
}
