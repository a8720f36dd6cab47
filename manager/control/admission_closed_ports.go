package control

import (
	"slices"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/portspec"
	"github.com/skep-project/skep/manager/control/lookup"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A node that is Ready can have lost contact a moment ago. So a change that closes a port lists the nodes in the same entry, and
// [networks.ConfirmPorts] removes each node that confirms the change.

// awaitClosedPorts lists all nodes as unconfirmed if the change removes a port or some of its clients.
func (a *admission) awaitClosedPorts() error {
	closes := portspec.Closes(a.old.GetSpec().GetPorts(), a.svc.GetSpec().GetPorts()) ||
		portspec.Closes(a.running.GetHostPorts(), a.templateOf(a.svc.GetTarget()).GetHostPorts())
	if !closes || a.tx.FeatureLevel() < featurelevel.Seventh {
		return nil
	}
	a.svc.UnconfirmedNodes = nil
	for _, n := range lookup.NodesWithPorts(a.tx.Snapshot) {
		a.svc.UnconfirmedNodes = append(a.svc.UnconfirmedNodes, n.GetId())
	}
	return nil
}

// hostNetworkPortWarnings says that a service in the network of the hosts does not close a port by removing it.
func (a *admission) hostNetworkPortWarnings() []string {
	target := a.templateOf(a.svc.GetTarget())
	if len(a.running.GetNetworks())+len(target.GetNetworks()) > 0 || !portspec.Closes(a.running.GetHostPorts(), target.GetHostPorts()) {
		return nil
	}
	return []string{"service " + a.name + " uses the network of the hosts, so a removed port stays open while its program listens there; close the port in the firewall of each host"}
}

// nodesBehindPorts returns the nodes that must confirm the removal of svc: those with a task to which a published port leads. At the
// other nodes, the port leads nowhere once these tasks stop.
func nodesBehindPorts(snap *store.Snapshot, svc *modelv1.Service) (nodes [][]byte) {
	if snap.FeatureLevel() < featurelevel.Seventh {
		return nil
	}
	for t := range snap.TasksByService(id.Of(svc.GetId())) {
		if t.Terminal() || t.Node.IsZero() || slices.ContainsFunc(nodes, func(x []byte) bool { return id.Of(x) == t.Node }) {
			continue
		}
		// An unconfirmed node can have a port that the service has removed before.
		if len(svc.GetUnconfirmedNodes()) > 0 || len(portspec.All(svc.GetSpec(), snap.Revision(t.Service, t.Revision).GetTemplate())) > 0 {
			nodes = append(nodes, t.Node.Bytes())
		}
	}
	return nodes
}
