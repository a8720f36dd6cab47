package dispatch

import (
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
	rpcv1 "github.com/skep-project/skep/proto/skep/rpc/v1"
)

// unsupportedMessage is the status of a silent node whose agent is below the floor.
const unsupportedMessage = "its version is too old for the managers, and its tasks stay until the node is upgraded or removed"

// reportRefused tells the leader of an agent below the floor. The message can get lost, because the agent tries again.
func (s *sessions) reportRefused(node id.ID, agent *rpcv1.Hello) {
	if agent.GetFeatureLevel() >= featurelevel.Floor {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.refused[node] = &dispatchv1.RefusedAgent{Node: node.Bytes(), Version: rpc.OneLine(agent.GetVersion(), maxName), FeatureLevel: agent.GetFeatureLevel()}
	notify(s.wake)
}

// recordRefused stores the version of a refused agent, because a host that has gone back to an old version cannot describe itself.
// If the node has a session, the report is late or comes from a clone. The caller holds agg.mu.
func (agg *aggregator) recordRefused(r *dispatchv1.RefusedAgent) {
	node, err := id.FromBytes(r.GetNode())
	ls := agg.leases.nodes[node]
	if err != nil || ls == nil || ls.live || ls.unsupported {
		return
	}
	snap := agg.cfg.Store.Snapshot()
	if desc := proto.CloneOf(snap.Node(node).GetDescription()); desc != nil {
		desc.Version, desc.FeatureLevel = r.GetVersion(), r.GetFeatureLevel()
		agg.queueDescription(node, agg.storable(snap, node, desc))
	}
}

// track adds the lease of a node if it has none, and notes whether its record has an agent below the floor.
func (l *leases) track(node id.ID, n *modelv1.Node) {
	l.add(node, n.GetStatus())
	l.nodes[node].unsupported = featurelevel.HasOlderAgent(n, featurelevel.Floor)
}

// awaitUpgrade keeps a silent node Unknown, instead of setting it to Down. The managers refuse its agent, so the silence says
// nothing about its containers, and replacements would run beside them.
func (l *leases) awaitUpgrade(ls *lease, now time.Time) {
	if unheard := l.tickCount - ls.lastHeartbeat; unheard*2 <= ls.allowedTicks || ls.status.GetMessage() == unsupportedMessage {
		return
	}
	s := cloneStatus(ls.status)
	s.State, s.Message = modelv1.NodeState_NODE_STATE_UNKNOWN, unsupportedMessage
	if s.LostSince == 0 {
		s.LostSince = now.Add(-l.sinceHeartbeat(ls)).UnixNano()
	}
	ls.live = false
	l.set(ls, s)
}
