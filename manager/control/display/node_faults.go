package display

import (
	"time"

	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/nodefault"
	"github.com/skep-project/skep/manager/store"
)

// FaultContext returns what the rows of package nodefault need to know about the swarm of a snapshot.
func FaultContext(snap *store.Snapshot) nodefault.Swarm {
	ahead := time.Duration(LogTimeAhead(snap))
	return nodefault.Swarm{
		Clock: snap.Now().Add(-ahead), LogTimeAhead: ahead, FeatureLevel: snap.FeatureLevel(), Lease: clusterspec.Lease(snap.Cluster().GetSpec()),
		NodeName: func(x id.ID) string { return NodeNameOf(snap, x) },
	}
}
