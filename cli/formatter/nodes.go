package formatter

import (
	"cmp"
	"slices"

	"github.com/skep-project/skep/internal/natural"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// NodeName returns the name that an operator has given a node, else its host name, else its id.
func NodeName(n *modelv1.Node) string {
	return cmp.Or(n.GetSpec().GetName(), n.GetDescription().GetHostname(), ID(n.GetId()))
}

// SortNodes sorts nodes by name.
func SortNodes(nodes []*controlv1.NodeView) {
	slices.SortStableFunc(nodes, func(a, b *controlv1.NodeView) int {
		return natural.Compare(NodeName(a.GetNode()), NodeName(b.GetNode()))
	})
}
