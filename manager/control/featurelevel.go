package control

import (
	"context"
	"slices"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/nodefault"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// maxNodesBelow is the maximum number of nodes that the status of the feature level
// lists.
const maxNodesBelow = 100

// featureLevelStatus returns the progress of an upgrade on managers and nodes.
func featureLevelStatus(snap *store.Snapshot) *controlv1.FeatureLevelStatus {
	known, level := snap.ManagerFeatureLevels(), snap.FeatureLevel()
	status := &controlv1.FeatureLevelStatus{Level: level, Available: max(level, known.Common), Newest: max(level, known.Newest)}
	if at, ok := known.RaiseAt(snap.Cluster()); ok {
		status.RaisedAt = at.UnixNano()
	}
	for m := range snap.Members() {
		if has := featurelevel.OfMember(m); has < known.Newest {
			status.ManagersBelow = append(status.ManagersBelow, nodeFeatureLevel(snap.Node(id.Of(m.GetNode())), m.GetNode(), has))
		}
	}
	for n := range snap.Nodes() {
		for _, reason := range nodefault.LevelObstacles(snap.Cluster(), n.GetDescription()) {
			status.Obstacles = append(status.Obstacles, display.NodeName(n)+": "+reason)
		}
		has := featurelevel.OfNode(n.GetDescription())
		if has >= level {
			continue
		}
		if status.NodesBelowCount++; len(status.GetNodesBelow()) < maxNodesBelow {
			status.NodesBelow = append(status.NodesBelow, nodeFeatureLevel(n, n.GetId(), has))
		}
	}
	if slices.Sort(status.GetObstacles()); len(status.GetObstacles()) > 0 {
		status.RaisedAt, status.Obstacles = 0, status.GetObstacles()[:min(maxNodesBelow, len(status.GetObstacles()))]
	}
	return status
}

func nodeFeatureLevel(n *modelv1.Node, x []byte, level uint32) *controlv1.NodeFeatureLevel {
	return &controlv1.NodeFeatureLevel{
		Node: x, Hostname: n.GetDescription().GetHostname(), Version: n.GetDescription().GetVersion(), FeatureLevel: level,
	}
}

// RaiseFeatureLevel raises the feature level of the cluster to the highest one that every
// manager supports. The level never falls, so the call needs no request id.
func (s *Server) RaiseFeatureLevel(ctx context.Context, msg *controlv1.RaiseFeatureLevelRequest) (*controlv1.RaiseFeatureLevelResponse, error) {
	level, unchanged, err := s.cfg.Group.RaiseFeatureLevel(ctx, msg.GetForce())
	if err != nil {
		return nil, err
	}
	return &controlv1.RaiseFeatureLevelResponse{Level: level, Unchanged: unchanged}, nil
}
