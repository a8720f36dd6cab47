package cli

import (
	"fmt"
	"strings"
	"time"

	"github.com/skep-project/skep/cli/formatter"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// featureLevelInfo describes the swarm's feature level during an upgrade.
type featureLevelInfo struct {
	// Current is the swarm's level. Available is the highest level that all managers
	// support.
	Current, Available uint32
	// RaisedAt is when the leader will raise Current to Available.
	RaisedAt *time.Time `json:",omitempty"`
	// ManagersBelow are managers that support less than the newest one and so prevent a
	// higher level.
	ManagersBelow []programInfo `json:",omitempty"`
	// NodesBelow are nodes that support less than Current. Services that need the level
	// are not placed there. NodesBelowCount includes nodes that are not listed.
	NodesBelow      []programInfo `json:",omitempty"`
	NodesBelowCount uint32        `json:",omitempty"`
	// Obstacles say where the next level would close published ports. The leader does not raise the level while there are any.
	Obstacles []string `json:",omitempty"`
}

// programInfo is the version that a node runs.
type programInfo struct {
	ID           string
	Hostname     string
	Version      string
	FeatureLevel uint32
}

func newFeatureLevelInfo(s *controlv1.FeatureLevelStatus) *featureLevelInfo {
	if s == nil {
		return nil
	}
	return &featureLevelInfo{
		Current: s.GetLevel(), Available: s.GetAvailable(), RaisedAt: formatter.Time(s.GetRaisedAt()),
		ManagersBelow: newProgramInfos(s.GetManagersBelow()),
		NodesBelow:    newProgramInfos(s.GetNodesBelow()), NodesBelowCount: s.GetNodesBelowCount(), Obstacles: s.GetObstacles(),
	}
}

func newProgramInfos(nodes []*controlv1.NodeFeatureLevel) []programInfo {
	var out []programInfo
	for _, n := range nodes {
		out = append(out, programInfo{ID: formatter.ID(n.GetNode()), Hostname: n.GetHostname(), Version: n.GetVersion(), FeatureLevel: n.GetFeatureLevel()})
	}
	return out
}

// maxListed is the maximum number of nodes on one line of "ctl info".
const maxListed = 5

// text formats the level and, during an upgrade, what prevents a higher one.
func (f *featureLevelInfo) text() string {
	text := fmt.Sprint(f.Current)
	switch {
	case len(f.ManagersBelow) > 0:
		text += "; a higher level needs an upgrade of these managers: " + names(f.ManagersBelow, len(f.ManagersBelow))
	case len(f.Obstacles) > 0:
		text += "; it does not rise while that would close published ports: " + strings.Join(f.Obstacles, "; ")
	case f.RaisedAt != nil:
		text += fmt.Sprintf("; becomes %d at %s, or now with \"ctl swarm update --feature-level latest\"", f.Available, f.RaisedAt.Format(time.RFC3339))
	}
	if f.NodesBelowCount > 0 {
		text += "; nodes with an older version do not run services that need this level: " + names(f.NodesBelow, int(f.NodesBelowCount))
	}
	return text
}

// names lists the first nodes with their versions. count is the number of all nodes.
func names(nodes []programInfo, count int) string {
	var out []string
	for _, n := range nodes[:min(maxListed, len(nodes))] {
		out = append(out, fmt.Sprintf("%s (%s)", n.Hostname, n.Version))
	}
	if more := count - len(out); more > 0 {
		out = append(out, fmt.Sprintf("and %d more", more))
	}
	return strings.Join(out, ", ")
}
