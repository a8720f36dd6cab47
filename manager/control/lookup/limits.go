package lookup

import (
	"slices"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// NodesWithPorts returns the nodes that can serve a published port. A node that has never had a session does not have ports yet.
func NodesWithPorts(snap *store.Snapshot) (all []*modelv1.Node) {
	for n := range snap.Nodes() {
		m := snap.MemberByNode(id.Of(n.GetId()))
		if isWitness := m != nil && store.IsWitness(m); !isWitness && n.GetDescription().GetVersion() != "" {
			all = append(all, n)
		}
	}
	return all
}

// NodesWithoutLimits returns the nodes that are not ready, and can therefore have the previous clients of a port.
func NodesWithoutLimits(snap *store.Snapshot) []*modelv1.Node {
	return slices.DeleteFunc(NodesWithPorts(snap), IsReady)
}

// UnconfirmedNodes returns the nodes of the swarm that may still admit clients that a change of svc has excluded.
func UnconfirmedNodes(snap *store.Snapshot, svc *modelv1.Service) (all []*modelv1.Node) {
	for _, x := range svc.GetUnconfirmedNodes() {
		if n := snap.Node(id.Of(x)); n != nil {
			all = append(all, n)
		}
	}
	return all
}
