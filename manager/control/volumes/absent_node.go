package volumes

import (
	"slices"
	"strings"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/volumespec"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/control/lookup"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A search for the data of a new pin finds only that of the nodes that answer. If a service has the volume already, its
// data can be on another one, and the pin must wait.

// addUser marks the pins whose volumes a service has without a pin, and returns their names. Whoever asks for the pin, that
// service follows it and must find its data.
func (n newPins) addUser(snap *store.Snapshot, v *controlv1.ServiceView) (names []string) {
	for name, m := range slotMounts(v, lookup.Slots(snap, v.GetService())) {
		if p, asked := n[name]; asked && !p.known && !volumespec.Pins(v.GetService(), m) && !volumespec.IsOnNetwork(m) && !v.GetService().GetRemoving() {
			p.hadData = true
			n[name], names = p, append(names, name)
		}
	}
	return names
}

// addLastNodes sets the last nodes of some pins. Of several users of a volume, one whose node is away counts.
func (n newPins) addLastNodes(snap *store.Snapshot, names []string, nodes map[string]id.ID) {
	for _, name := range names {
		if p, node := n[name], nodes[name]; !node.IsZero() && (p.lastNode.IsZero() || !lookup.IsReady(snap.Node(node))) {
			p.lastNode = node
			n[name] = p
		}
	}
}

// addReported adds the copies that nodes have reported before they stopped answering. No service need know them any more.
func (n newPins) addReported(snap *store.Snapshot, unanswered []id.ID) {
	for _, node := range unanswered {
		for name, p := range n {
			if kind, has := snap.Node(node).GetDescription().GetUnpinnedVolumes()[name]; has && kind == "" && !slices.Contains(p.unanswered, node) {
				p.hadData, p.unanswered = true, append(p.unanswered, node)
				n[name] = p
			}
		}
	}
}

// checkAbsentNodes returns an error if the data of a service can be on a node that has not listed its volumes. silent has the
// reasons of those that have not answered.
func (p newPin) checkAbsentNodes(snap *store.Snapshot, name string, found []*controlv1.VolumeView, silent []string) error {
	if !p.hadData {
		return nil
	}
	for _, v := range found {
		if v.GetVolume().GetName() == name && isSameHost(snap.Node(id.Of(v.GetNode())), snap.Node(p.lastNode)) {
			p.lastNode = id.Of(v.GetNode())
		}
	}
	if err := p.checkFound(name, found, silent); err != nil {
		return err
	}
	// What was found can be the empty volume of a task that has replaced one on a node that is still missing.
	return p.checkFound(name, nil, absentHosts(snap, snap.AwaitsVolumes, "has not joined since the restore"))
}

// absentHosts returns "node NAME state" for each absent node whose host has not joined again as a new one.
func absentHosts(snap *store.Snapshot, isAbsent func(*modelv1.Node) bool, state string) (texts []string) {
	nodes := slices.Collect(snap.Nodes())
	for _, old := range nodes {
		if isAbsent(old) && old.GetMembership() != modelv1.Membership_MEMBERSHIP_PENDING &&
			!slices.ContainsFunc(nodes, func(n *modelv1.Node) bool { return isSameHost(n, old) }) {
			texts = append(texts, "node "+display.NodeName(old)+" "+state)
		}
	}
	return texts
}

// checkFound returns an error if found lacks the data of the service, and nodes have not answered. silent has their errors.
func (p newPin) checkFound(name string, found []*controlv1.VolumeView, silent []string) error {
	if len(silent) == 0 || p.isAmong(name, found) {
		return nil
	}
	return rpc.Refuse(
		rpc.Errorf(errdefs.ErrFailedPrecondition, "volume %s cannot be pinned: the data of a service may be on a node that does not answer: %s", name, strings.Join(firstOf(silent), "; ")),
		"try again when it is back or removed with \"ctl node rm\", or choose the node: ctl volume create --opt pin=true --node NODE "+name)
}

// isAmong reports whether found has the data that the service is known to have, if any.
func (p newPin) isAmong(name string, found []*controlv1.VolumeView) bool {
	return !p.hadData || slices.ContainsFunc(found, func(v *controlv1.VolumeView) bool {
		return v.GetVolume().GetName() == name && (p.lastNode.IsZero() || id.Of(v.GetNode()) == p.lastNode)
	})
}
