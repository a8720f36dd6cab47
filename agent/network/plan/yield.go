package plan

import (
	"net/netip"
	"slices"

	"github.com/skep-project/skep/agent/network/state"
)

// A team gets ports and subnets without an admin, so they give way to what exists: a port to a process of the host, and a
// subnet to the machines outside. This also applies to nodes without a task of a team.

// A Reach selects the addresses of the host at which a process keeps its port. It covers both families, because a client
// that connects to a name tries both.
type Reach uint8

// A Reach is a set of these bits.
const (
	LoopbackAddresses Reach = 1 << iota
	OtherAddresses
	AllAddresses = LoopbackAddresses | OtherAddresses
)

// keptSets contains the host's set for the ports with each bit.
var keptSets = map[Reach]string{LoopbackAddresses: "kept_loopback_ports", OtherAddresses: "kept_ports"}

// Keeps reports whether the host's table leaves a published port to a process of the host, at one of the given addresses.
func (r Ruleset) Keeps(port state.NodePort, at Reach) bool {
	for bit, set := range keptSets {
		if _, has := r.Elements[Element{set, port.String()}]; has && at&bit != 0 {
			return true
		}
	}
	return false
}

// yieldPorts leaves the ports of teams in s, which can be a part of the state, to the listeners of the host. The containers of
// teams must not reach these processes.
func (p Plans) yieldPorts(s *state.State, listeners map[state.NodePort]Reach) {
	if len(listeners) == 0 {
		return
	}
	for port := range s.TeamPorts() {
		if reach := listeners[port]; reach != 0 {
			p.IPv4.yieldPort(port, reach)
			p.IPv6.yieldPort(port, reach)
		}
	}
}

func (o *Objects) yieldPort(port state.NodePort, reach Reach) {
	key := port.String()
	for bit, set := range keptSets {
		if reach&bit != 0 {
			o.Host.addIfLoaded(Element{set, key})
		}
	}
	if reach&OtherAddresses == 0 {
		return
	}
	delete(o.Router.Elements, Element{"own_ports", key})
	delete(o.Router.Elements, Element{"swarm_ports", key})
	if port.Protocol == "udp" {
		delete(o.UDPPorts, port.Number)
	}
}

// addIfLoaded adds an element of a set, unless there is no table.
func (r Ruleset) addIfLoaded(e Element) {
	if r.Rules != "" {
		r.Elements[e] = ""
	}
}

// yieldAddresses adds the addresses of teams in s, which can be a part of the state. For the containers of other networks, they
// lead to the outside. IPv6 does not need this, because no other machine has addresses with the prefix of containers.
func (o *Objects) yieldAddresses(s *state.State) {
	for _, n := range s.Networks {
		if n.OfTeam {
			for _, p := range n.Subnets {
				o.Router.Elements[Element{"team_subnets", p.String()}] = ""
			}
		}
	}
	for _, t := range s.Tasks.All() {
		if isTeamBackend(t) {
			o.Router.Elements[Element{"team_backends", t.Published.String()}] = ""
		}
	}
}

// isTeamBackend reports whether this node has a route to a task of a team only for its published ports.
func isTeamBackend(t state.Task) bool {
	inNetwork := func(a state.Attachment) bool { return a.Address == t.Published }
	return !t.Team.IsZero() && t.Published.IsValid() && !slices.ContainsFunc(t.Attachments, inNetwork)
}

// BypassesTeamSubnet reports whether an address is in the subnet of a team, but leads to the outside for a task.
func BypassesTeamSubnet(s *state.State, from state.Task, to netip.Addr) bool {
	for x, n := range s.Networks {
		if n.OfTeam && n.Subnet(to).IsValid() {
			return n.Isolated || !slices.ContainsFunc(from.Attachments, func(a state.Attachment) bool { return a.Network == x })
		}
	}
	return false
}
