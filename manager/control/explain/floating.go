package explain

import (
	"slices"
	"strings"

	"github.com/skep-project/skep/internal/floatingspec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/nodefault"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/floating"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const takeoverRule = "a candidate takes it only while no other machine answers for it"

// floatingAddressOf returns the floating address to which ref refers, or nil.
func floatingAddressOf(snap *store.Snapshot, ref string) *modelv1.FloatingAddress {
	address, _ := floatingspec.ParseAddress(ref) // "" matches none
	return floatingspec.Find(snap.Cluster().GetFloatingAddresses(), address)
}

// explainAddress returns the holder and the candidates of a floating address, or why it has none, and what it does with host ports.
func explainAddress(snap *store.Snapshot, a *modelv1.FloatingAddress, replaced floating.Replaced) *controlv1.ExplainResponse {
	e, address := &explainer{snap: snap}, a.GetAddress()
	holders, ready := replaced.Holders(snap, address), floating.ReadyCandidates(snap, a)
	candidates, lost := e.candidates(a, replaced), lostHolder(snap, address)
	switch {
	case a.GetUnannounced():
		e.add(rankNoted, address+": every node serves it, and none announces it", "ctl info",
			"it has announce=false, so the network must route it to the nodes")
	case len(holders) == 1:
		e.add(rankNoted, address+": node "+display.NodeNames(holders)+" holds it", "ctl node ls", candidates)
	case len(holders) > 1:
		e.add(rankDegraded, address+": several nodes hold it: "+display.NodeNames(holders), "ctl network check",
			"if this lasts, they do not receive each other's ARP or NDP packets", candidates)
	case len(ready) == 0:
		e.add(rankStopped, address+": no node can announce it", "ctl node ls", floating.Obstacles(a, snap.Nodes()), candidates)
	case lost != nil:
		e.add(rankFailing, address+": no ready node holds it, and its last holder "+display.NodeName(lost)+" is not ready",
			"ctl explain "+e.nodeRef(id.Of(lost.GetId())),
			"if that host still runs, its kernel keeps the address for up to 20s, or 60s after its daemon was stopped", takeoverRule, candidates)
	default:
		e.add(rankFailing, address+": no ready node holds it", "ctl explain "+e.nodeRef(id.Of(ready[0].GetId())),
			takeoverRule, candidates)
	}
	e.hostPortsAt(a)
	for _, holder := range holders {
		e.lostByHolder(address, holder)
	}
	return &controlv1.ExplainResponse{Object: "floating address " + address, Findings: e.sorted(), LogTimeAhead: display.LogTimeAhead(snap)}
}

// lostHolder returns the node that was lost last of those whose last report has the address, or nil.
func lostHolder(snap *store.Snapshot, address string) (last *modelv1.Node) {
	for n := range snap.Nodes() {
		if slices.Contains(n.GetDescription().GetFloatingAddresses(), address) && n.GetStatus().GetLostSince() > last.GetStatus().GetLostSince() {
			last = n
		}
	}
	return last
}

// candidates names the candidates in their order, or returns "".
func (e *explainer) candidates(a *modelv1.FloatingAddress, replaced floating.Replaced) string {
	var names []string
	for _, x := range a.GetCandidates() {
		name := e.nodeName(id.Of(x))
		switch n := e.snap.Node(id.Of(x)); {
		case !floatingspec.IsUp(n):
			name += " (not ready)"
		case replaced.Has(n):
			name += " (does not answer)"
		case n.GetSpec().GetAvailability() == modelv1.Availability_AVAILABILITY_DRAIN:
			name += " (drained)"
		case nodefault.IsUnreachable(n):
			name += " (unreachable)"
		case floatingspec.IsLastResort(n):
			name += " (hung disk)"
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
		if address := a.GetAddress(); floating.LacksHolder(e.snap, a) {
			e.add(rankFailing, svc.GetSpec().GetName()+": no ready node holds the floating address "+address, floatingspec.ExplainCommand(address))
		}
	}
}
