package explain

import (
	"strings"

	"github.com/skep-project/skep/internal/floatingspec"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/floating"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// floatingAddressOf returns the floating address to which ref refers, or nil.
func floatingAddressOf(snap *store.Snapshot, ref string) *modelv1.FloatingAddress {
	address, _ := floatingspec.ParseAddress(ref) // "" matches none
	return floatingspec.Find(snap.Cluster().GetFloatingAddresses(), address)
}

// explainAddress returns the holder and the candidates of a floating address, or why it has none.
func explainAddress(snap *store.Snapshot, a *modelv1.FloatingAddress) *controlv1.ExplainResponse {
	e, address := &explainer{snap: snap}, a.GetAddress()
	holders, ready := floatingspec.Holders(snap.Nodes(), address), floating.ReadyCandidates(snap, a)
	switch {
	case a.GetUnannounced():
		e.add(rankNoted, address+": every node serves it, and none announces it", "ctl info",
			"it has announce=false, so the network must route it to the nodes")
	case len(holders) == 1:
		e.add(rankNoted, address+": node "+display.NodeNames(holders)+" holds it", "ctl node ls", e.candidates(a))
	case len(holders) > 1:
		e.add(rankDegraded, address+": several nodes hold it: "+display.NodeNames(holders), "ctl network check",
			"they do not receive each other's ARP or NDP packets", e.candidates(a))
	case len(ready) == 0:
		e.add(rankStopped, address+": no node can announce it", "ctl node ls", floating.Obstacles(a, snap.Nodes()), e.candidates(a))
	default:
		e.add(rankFailing, address+": no ready node holds it", "ctl explain "+e.nodeRef(idOf(ready[0].GetId())),
			"a candidate takes it only while no other machine answers for it", e.candidates(a))
	}
	return &controlv1.ExplainResponse{Object: "floating address " + address, Findings: e.sorted(), LogTimeAhead: display.LogTimeAhead(snap)}
}

// candidates names the candidates in their order, or returns "".
func (e *explainer) candidates(a *modelv1.FloatingAddress) string {
	var names []string
	for _, x := range a.GetCandidates() {
		name := e.nodeName(idOf(x))
		if !floatingspec.IsUp(e.snap.Node(idOf(x))) {
			name += " (not ready)"
		}
		names = append(names, name)
	}
	if len(names) == 0 {
		return ""
	}
	return "candidates: " + strings.Join(names, ", ")
}

// heldAddresses adds the floating addresses that a node holds.
func (e *explainer) heldAddresses(n *modelv1.Node) {
	for _, address := range floatingspec.HeldBy(n) {
		e.add(rankNoted, display.NodeName(n)+": it holds the floating address "+address, floatingspec.ExplainCommand(address))
	}
}

// unheldAddresses adds the floating addresses without a holder, if a service publishes ports.
func (e *explainer) unheldAddresses(svc *modelv1.Service) {
	if len(e.publishedPorts(svc)) == 0 {
		return
	}
	for _, a := range e.snap.Cluster().GetFloatingAddresses() {
		if address := a.GetAddress(); floatingspec.IsAnnounced(a) && len(floatingspec.Holders(e.snap.Nodes(), address)) == 0 {
			e.add(rankDegraded, svc.GetSpec().GetName()+": no ready node holds the floating address "+address, floatingspec.ExplainCommand(address))
		}
	}
}
