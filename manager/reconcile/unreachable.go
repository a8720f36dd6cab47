package reconcile

import (
	"slices"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// needsDataPath reports whether the tasks of a revision exchange packets with other nodes: with containers there, or with the
// clients of a port that every node publishes.
func (r *round) needsDataPath(rev revision) bool {
	publishes := len(r.snap.Service(rev.service).GetSpec().GetPorts()) > 0
	return slices.ContainsFunc(r.snap.Revision(rev.service, rev.number).GetTemplate().GetNetworks(), func(m *modelv1.NetworkMembership) bool {
		network, _ := id.FromBytes(m.GetNetwork()) // the store has checked it
		return publishes || !r.snap.Network(network).GetSpec().GetIsolated()
	})
}

// isStranded returns the value of orchestrate.Task.Stranded. Tasks with data and exclusive ones stay on their node. So do
// those of jobs: the node reports how they end, so there is no reason to do their work twice.
func (r *round) isStranded(t *store.Task) bool {
	if f := r.nodes[t.Node]; f == nil || !f.strands || t.Terminal() || t.Run != 0 {
		return false
	}
	return r.needsDataPath(revision{t.Service, t.Revision}) && !WritesData(r.snap, t) && len(LocalVolumes(r.snap, t)) == 0
}
