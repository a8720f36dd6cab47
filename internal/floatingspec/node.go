package floatingspec

import (
	"bytes"
	"iter"
	"slices"

	"github.com/skep-project/skep/internal/nodefault"
	"github.com/skep-project/skep/internal/sickness"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// HeldBy returns the addresses that a node holds. A node that is not ready has none, because its report is out of date.
func HeldBy(n *modelv1.Node) []string {
	if n.GetStatus().GetState() != modelv1.NodeState_NODE_STATE_READY {
		return nil
	}
	return n.GetDescription().GetFloatingAddresses()
}

// Holds reports whether a node is a holder of the address.
func Holds(n *modelv1.Node, address string) bool { return slices.Contains(HeldBy(n), address) }

// Holders returns the nodes that hold an address. A split LAN has one on each side.
func Holders(nodes iter.Seq[*modelv1.Node], address string) (holders []*modelv1.Node) {
	for n := range nodes {
		if Holds(n, address) {
			holders = append(holders, n)
		}
	}
	return holders
}

// Rank returns the place of a node among the candidates, from 1, or 0 if it is no candidate.
func Rank(a *modelv1.FloatingAddress, n *modelv1.Node) int {
	return 1 + slices.IndexFunc(a.GetCandidates(), func(x []byte) bool { return bytes.Equal(x, n.GetId()) })
}

// IsUp reports whether a node is ready, and its host is not shutting down.
func IsUp(n *modelv1.Node) bool {
	s := n.GetStatus()
	return s.GetState() == modelv1.NodeState_NODE_STATE_READY && s.GetFarewell() != modelv1.Farewell_FAREWELL_HOST_DOWN
}

// IsLastResort reports whether a node is drained, has a hung disk or is unreachable for other nodes. It is a candidate only while
// no preferred node is one.
func IsLastResort(n *modelv1.Node) bool {
	return n.GetSpec().GetAvailability() == modelv1.Availability_AVAILABILITY_DRAIN || sickness.OfNode(n.GetStatus()) == sickness.Disk ||
		nodefault.IsUnreachable(n)
}

// IsPreferred reports whether a node is up and no last resort.
func IsPreferred(n *modelv1.Node) bool { return IsUp(n) && !IsLastResort(n) }

// IsOwn reports whether a node advertises the address or uses it for the data path. As a floating address, it would close the
// ports of that node.
func IsOwn(n *modelv1.Node, address string) bool {
	return n.GetDescription().GetAddress() == address || n.GetDescription().GetDataAddress() == address
}
