package events

import (
	"slices"
	"strings"

	"github.com/skep-project/skep/internal/id"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func networkEntry(x id.ID, n *modelv1.Network) Entry {
	return Entry{Event: &controlv1.Event{Type: TypeNetwork, Id: x.Bytes(), Name: n.GetSpec().GetName()}, Labels: n.GetSpec().GetLabels()}
}

// network adds the events of a changed network.
func (eb *eventBuilder) network(x id.ID, old, n *modelv1.Network) {
	switch {
	case old == nil && n == nil: // created and deleted at the same index
	case old == nil:
		eb.add(networkEntry(x, n), "create", "", map[string]string{"type": "overlay", "subnets": strings.Join(n.GetSubnets(), " ")})
	case n == nil:
		eb.add(networkEntry(x, old), "destroy", "", nil)
	case n.GetRemoving() && !old.GetRemoving():
		eb.add(networkEntry(x, n), "remove", "", nil)
	case !slices.Equal(n.GetSubnets(), old.GetSubnets()):
		changes := map[string]string{}
		addChange(changes, "subnets", strings.Join(old.GetSubnets(), " "), strings.Join(n.GetSubnets(), " "))
		eb.add(networkEntry(x, n), "update", "", changes)
	}
}
