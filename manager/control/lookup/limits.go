package lookup

import (
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// NodesWithoutLimits returns the nodes that are not ready, and can therefore have the previous clients of a port.
func NodesWithoutLimits(snap *store.Snapshot) (absent []*modelv1.Node) {
	for n := range snap.Nodes() {
		if !IsReady(n) && n.GetDescription().GetVersion() != "" { // a new node has no ports yet
			absent = append(absent, n)
		}
	}
	return absent
}
