package dispatch

import (
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/dispatch/datapath"
	"github.com/skep-project/skep/manager/store"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// maxReportedPeers limits each list of a PeerReport. Agents send no more than this, and a manager drops the rest.
const maxReportedPeers = 64

var (
	// judgeTicks is the time between two verdicts on the data path.
	judgeTicks = ticks(time.Second)
	// verdictTicks is how long a changed verdict must last before the leader stores it. Peers notice a fault at different times.
	verdictTicks = ticks(5 * time.Second)
	// settleTicks is how long a node must be connected before it counts. After a reboot, its peers need a new handshake with it.
	settleTicks = ticks(10 * time.Second)
)

// sanitizePeers returns a report within the limits, or nil if r is nil.
func sanitizePeers(r *dispatchv1.PeerReport) *dispatchv1.PeerReport {
	if r == nil {
		return nil
	}
	limited := func(numbers []uint32) []uint32 { return slices.Clone(numbers[:min(len(numbers), maxReportedPeers)]) }
	return &dispatchv1.PeerReport{
		Answering: limited(r.GetAnswering()), Silent: limited(r.GetSilent()), Fault: rpc.OneLine(r.GetFault(), maxReason), PassingMtu: r.GetPassingMtu(),
	}
}

// A dataPathState is what the leader remembers about a node between two verdicts.
type dataPathState struct {
	// connectedTicks is the time for which the node has been connected without a break.
	connectedTicks int
	// pending is the verdict that differs from the status, without its time. It has been the same for pendingTicks.
	pending      *modelv1.DataPathFault
	pendingTicks int
}

// judgeDataPath updates the faults of the data path in the statuses of the nodes. The caller calls it after each tick.
func (l *leases) judgeDataPath(snap *store.Snapshot, now time.Time) {
	if l.tickCount%judgeTicks != 0 {
		return
	}
	inDoubt := false
	for _, ls := range l.nodes {
		if ls.dataPath.connectedTicks += judgeTicks; !ls.isConnected() {
			ls.dataPath.connectedTicks = 0
		}
		inDoubt = inDoubt || ls.doubtsDataPath()
	}
	if !inDoubt {
		return
	}
	verdicts := l.dataPathVerdicts(snap, now)
	for node, ls := range l.nodes {
		verdict, isMember := verdicts[node]
		if stored := ls.status.GetDataPathFault(); !isMember && ls.state == modelv1.NodeState_NODE_STATE_DOWN && stored.GetUnreachable() {
			verdict = stored // a reboot rarely repairs a firewall
		}
		l.proposeDataPathFault(ls, verdict)
	}
}

// isConnected reports whether the node sends heartbeats, and its host is not shutting down.
func (l *lease) isConnected() bool {
	return l.live && l.state == modelv1.NodeState_NODE_STATE_READY && l.status.GetFarewell() == modelv1.Farewell_FAREWELL_UNSPECIFIED
}

// doubtsDataPath reports whether a verdict is needed because of this node. In a healthy swarm, none is.
func (l *lease) doubtsDataPath() bool {
	if l.state == modelv1.NodeState_NODE_STATE_DOWN {
		return l.dataPath.pendingTicks > 0 || len(l.status.GetDataPathFault().GetLostPeers()) > 0
	}
	report := l.health.GetPeers()
	return len(report.GetSilent()) > 0 || report.GetFault() != "" || l.status.GetDataPathFault() != nil || l.dataPath.pendingTicks > 0
}

// dataPathVerdicts returns the verdict on each member.
func (l *leases) dataPathVerdicts(snap *store.Snapshot, now time.Time) map[id.ID]*modelv1.DataPathFault {
	members := slices.DeleteFunc(datapath.Members(snap), func(m datapath.Member) bool { return l.nodes[m.ID] == nil })
	for i, m := range members {
		ls := l.nodes[m.ID]
		members[i].Fault, members[i].Report = ls.status.GetDataPathFault(), ls.health.GetPeers()
		members[i].Connected = ls.dataPath.connectedTicks > settleTicks
	}
	verdicts := make(map[id.ID]*modelv1.DataPathFault, len(members))
	for i, fault := range datapath.Judge(members, now) {
		switch {
		case fault == nil || !members[i].Connected: // Judge has returned the stored fault
		case snap.FeatureLevel() < featurelevel.Seventh:
			fault.PassingMtu = 0
		default:
			fault.SameAddressAs = datapath.SameAddressAs(members[i], members)
		}
		verdicts[members[i].ID] = fault
	}
	return verdicts
}

// proposeDataPathFault writes a verdict into the status of a node once it has lasted for verdictTicks.
func (l *leases) proposeDataPathFault(ls *lease, verdict *modelv1.DataPathFault) {
	d := &ls.dataPath
	if proto.Equal(verdict, ls.status.GetDataPathFault()) {
		d.pending, d.pendingTicks = nil, 0
		return
	}
	timeless := proto.CloneOf(verdict)
	if timeless != nil {
		timeless.Since = 0
	}
	if !proto.Equal(timeless, d.pending) {
		d.pending, d.pendingTicks = timeless, 0
	}
	if d.pendingTicks += judgeTicks; d.pendingTicks > verdictTicks {
		s := cloneStatus(ls.status)
		s.DataPathFault = verdict
		l.set(ls, s)
		d.pending, d.pendingTicks = nil, 0
	}
}
