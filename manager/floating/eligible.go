package floating

import (
	"cmp"
	"fmt"
	"iter"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/skep-project/skep/internal/constraint"
	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/floatingspec"
	"github.com/skep-project/skep/internal/nodefault"
	"github.com/skep-project/skep/manager/schedule"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// requirements are what an address demands of its candidates.
type requirements struct {
	address     string
	ip          netip.Addr
	constraints []constraint.Constraint
}

func requirementsOf(a *modelv1.FloatingAddress) requirements {
	r := requirements{address: a.GetAddress(), ip: floatingspec.IP(a)}
	for _, text := range a.GetConstraints() {
		c, _ := constraint.Parse(text) // an invalid one matches no node
		r.constraints = append(r.constraints, c)
	}
	return r
}

func (r requirements) eligible(nodes iter.Seq[*modelv1.Node]) (all []*modelv1.Node) {
	for n := range nodes {
		if r.obstacle(n) == "" {
			all = append(all, n)
		}
	}
	return all
}

// obstacle returns why a node cannot be a candidate, or "" if it is eligible.
func (r requirements) obstacle(n *modelv1.Node) string {
	return cmp.Or(membershipObstacle(n), agentObstacle(n), r.placeObstacle(n))
}

func membershipObstacle(n *modelv1.Node) string {
	switch {
	case n.GetMembership() == modelv1.Membership_MEMBERSHIP_PENDING:
		return "not accepted"
	case n.GetStatus().GetFarewell() == modelv1.Farewell_FAREWELL_LEAVING:
		return "left the swarm"
	}
	return ""
}

// agentObstacle returns an obstacle that ends with an upgrade or a repair.
func agentObstacle(n *modelv1.Node) string {
	switch {
	case !featurelevel.HasSupportedAgent(n):
		return "older version"
	case nodefault.Has(n, nodefault.NetworkUnavailable):
		return "network fault"
	}
	return ""
}

// placeObstacle returns why the address is not meant for a node, or "".
func (r requirements) placeObstacle(n *modelv1.Node) string {
	switch {
	case !floatingspec.SubnetOf(n.GetDescription().GetSubnets(), r.ip).IsValid():
		return "no subnet with the address"
	case floatingspec.IsOwn(n, r.address):
		return "own address"
	}
	return r.constraintObstacle(n)
}

// constraintObstacle returns the constraint of the address that excludes a node, or "".
func (r requirements) constraintObstacle(n *modelv1.Node) string {
	for _, c := range r.constraints {
		if !schedule.Satisfies(n, c) {
			return "excluded by " + c.String()
		}
	}
	return ""
}

// Obstacles returns why nodes cannot announce an address now, for example "not ready (1 node), older version (2 nodes)".
func Obstacles(a *modelv1.FloatingAddress, nodes iter.Seq[*modelv1.Node]) string {
	r, counts := requirementsOf(a), map[string]int{}
	for n := range nodes {
		if text := r.obstacle(n); text != "" || !floatingspec.IsUp(n) {
			counts[cmp.Or(text, "not ready")]++
		}
	}
	var texts []string
	for _, text := range slices.Sorted(maps.Keys(counts)) {
		noun := "nodes"
		if counts[text] == 1 {
			noun = "node"
		}
		texts = append(texts, fmt.Sprintf("%s (%d %s)", text, counts[text], noun))
	}
	return strings.Join(texts, ", ")
}

// IsEligible reports whether a node can be a candidate, now or when it is ready again. It is false for nil.
func IsEligible(a *modelv1.FloatingAddress, n *modelv1.Node) bool {
	return n != nil && floatingspec.IsAnnounced(a) && requirementsOf(a).obstacle(n) == ""
}

// CanAnnounce reports whether one of the nodes is eligible and up.
func CanAnnounce(a *modelv1.FloatingAddress, nodes iter.Seq[*modelv1.Node]) bool {
	return slices.ContainsFunc(candidates(a, nodes), floatingspec.IsUp)
}
