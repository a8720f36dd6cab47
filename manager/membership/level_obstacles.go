package membership

import (
	"context"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/nodefault"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/store"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	// obstacleTimeout limits the wait for the nodes. The last report of a node stands for its missing answer.
	obstacleTimeout = 5 * time.Second
	// maxObstacles and maxObstacle limit the reasons in a refusal, and the length of each.
	maxObstacles, maxObstacle = 20, 300
)

// hasReportedObstacle reports whether the next feature level would close a published port, by the last reports of the nodes.
func hasReportedObstacle(snap *store.Snapshot) bool {
	return slices.ContainsFunc(slices.Collect(snap.Nodes()), func(n *modelv1.Node) bool {
		return len(nodefault.LevelObstacles(snap.Cluster(), n.GetDescription())) > 0
	})
}

// askForObstacles returns where the next feature level would close a published port now. A report can be out of date, and a node
// that has just been upgraded has none.
func (s *Server) askForObstacles(ctx context.Context, snap *store.Snapshot) (obstacles []string) {
	ctx, stop := context.WithTimeout(ctx, obstacleTimeout)
	defer stop()
	nodes := slices.Collect(snap.Nodes())
	reasons := make([][]string, len(nodes))
	var calls sync.WaitGroup
	for i, n := range nodes {
		calls.Go(func() { reasons[i] = nodefault.LevelObstacles(snap.Cluster(), s.currentDescription(ctx, n)) })
	}
	calls.Wait()
	for i, n := range nodes {
		for _, reason := range reasons[i] {
			obstacles = append(obstacles, nodeName(n, id.Of(n.GetId()))+": "+rpc.OneLine(reason, maxObstacle))
		}
	}
	if slices.Sort(obstacles); len(obstacles) > maxObstacles {
		return append(obstacles[:maxObstacles], "and more")
	}
	return obstacles
}

// currentDescription returns the description of a node with the problems that its published ports have now, if the node answers.
func (s *Server) currentDescription(ctx context.Context, n *modelv1.Node) *modelv1.NodeDescription {
	d, resp := n.GetDescription(), &dispatchv1.CheckPortsResponse{}
	canAnswer := s.cfg.CallNode != nil && n.GetStatus().GetState() == modelv1.NodeState_NODE_STATE_READY && featurelevel.OfNode(d) >= featurelevel.Seventh
	if canAnswer && s.cfg.CallNode(ctx, id.Of(n.GetId()), dispatchv1.StreamKind_STREAM_KIND_CHECK_PORTS, &dispatchv1.CheckPortsRequest{Problems: true}, resp) == nil {
		d = proto.CloneOf(d)
		d.HostProblems = resp.GetProblems()
	}
	return d
}
