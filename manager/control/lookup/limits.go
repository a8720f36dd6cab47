package lookup

import (
	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// NodesWithoutLimits returns the nodes that do not serve limited ports because of their version, and those that are not ready
// and can therefore have the previous clients of a port.
func NodesWithoutLimits(snap *store.Snapshot) (older, absent []*modelv1.Node) {
	for n := range snap.Nodes() {
		if featurelevel.HasOlderAgent(n, featurelevel.Sixth) {
			older = append(older, n)
		}
		if !IsReady(n) && n.GetDescription().GetVersion() != "" { // a new node has no ports yet
			absent = append(absent, n)
		}
	}
	return older, absent
}
