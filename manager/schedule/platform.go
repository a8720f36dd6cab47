package schedule

import (
	"slices"
	"strings"

	"github.com/skep-project/skep/internal/clusterspec"
)

// platformFilter keeps a task from the nodes that cannot run its image.
var platformFilter = &filter{
	cause: OtherPlatform,
	refuses: func(s *nodeLoad, g *Group) bool {
		return len(g.Platforms) > 0 && !slices.ContainsFunc(g.Platforms, func(platform string) bool { return runsOn(platform, &s.Node) })
	},
	words: func(g *Group, refused []*nodeLoad) string {
		other := "another platform than the image (" + cutCause(strings.Join(g.Platforms, ", ")) + ")"
		return count(len(refused), "has "+other, "have "+other)
	},
}

// runsOn reports whether n can run an image for a platform such as "linux/arm64". A node that has not reported its own can.
func runsOn(platform string, n *Node) bool {
	return n.Architecture == "" || clusterspec.RunsOn([]string{platform}, n.OS, n.Architecture)
}
