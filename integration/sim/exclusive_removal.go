package sim

import (
	"math"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/store"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// HostRemoved is the fault that a host with a container was removed as compromised. It happens only in an ExclusiveWorld with
// RemovesHosts.
const HostRemoved Fault = "a host with a container was removed"

// maxHosts limits the hosts, with those that were removed.
const maxHosts = 12

// removeHost removes a host with a container as "ctl node rm --compromised" does. The container runs until its guard ends it. Another
// host joins in its place. Often the next removal follows soon.
func (w *ExclusiveWorld) removeHost(m *member, snap *store.Snapshot) {
	h := w.hosts[w.rng.IntN(len(w.hosts))]
	if h.removed || !h.hasContainer() || snap.Node(h.id) == nil || len(w.hosts) == maxHosts {
		return
	}
	w.Faults[HostRemoved]++
	h.removed = true
	h.stopAgent(math.MaxInt)
	w.hosts = append(w.hosts, &host{id: id.ID{0: 3, 14: 1, 15: byte(len(w.hosts))}, containers: map[id.ID]*container{}})
	c := proto.CloneOf(snap.Cluster())
	c.Condemnation = &modelv1.Condemnation{Nodes: []*modelv1.Condemned{{Node: h.id.Bytes(), Remove: true}}}
	w.proposeUnits(m, &logv1.Transaction{Units: []*logv1.Unit{{
		Expects: []*logv1.Expect{{Kind: store.KindCluster, Key: c.GetId(), Version: snap.Cluster().GetMeta().GetVersion()}},
		Operations: []*logv1.Operation{{Op: &logv1.Operation_PutCluster{PutCluster: c}},
			{Op: &logv1.Operation_Delete{Delete: &logv1.Delete{Kind: store.KindNode, Key: h.id.Bytes()}}}},
	}}})
}

// addHosts adds the records of hosts that have joined. A restored state can lack them.
func (w *ExclusiveWorld) addHosts(m *member, snap *store.Snapshot) {
	for _, h := range w.hosts {
		if !h.removed && snap.Node(h.id) == nil && w.rng.IntN(20) == 0 {
			w.proposeUnits(m, &logv1.Transaction{Units: []*logv1.Unit{{Operations: []*logv1.Operation{{Op: &logv1.Operation_PutNode{PutNode: &modelv1.Node{Id: h.id.Bytes()}}}}}}})
		}
	}
}
