package state

import (
	"cmp"
	"errors"
	"fmt"
	"hash/crc32"
	"math"
	"net/netip"
	"slices"

	"github.com/skep-project/skep/internal/id"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
)

// A Team is one with a task on this node.
type Team struct {
	// Number identifies the team in the rules of this node. It is not 0, and rarely depends on the other teams.
	Number uint32
	// NodePorts contains the ports of nodes that its containers may reach, in ascending order and without overlaps.
	NodePorts []PortRange
}

// A PortRange contains the ports from First to Last.
type PortRange struct{ First, Last uint32 }

// A Host is the host of any node of the swarm.
type Host struct {
	Addresses []netip.Addr
	Ports     []Port // that tasks publish only there, for all clients; nil without teams on this node
	// LimitedPorts contains those for some clients only. They lack their Limit.
	LimitedPorts []Port
	// Older is true if its agent lets containers reach limited ports from the addresses of the host.
	Older bool
}

// SeparatesTeams reports whether the network can have containers of several teams that reach others, but not each other.
func (n Network) SeparatesTeams() bool { return !n.OfTeam && !n.ConnectsTeams && !n.Isolated }

// IsHost reports whether the managers have sent an address as that of a node.
func (s *State) IsHost(a netip.Addr) bool {
	return slices.ContainsFunc(s.Hosts, func(h Host) bool { return slices.Contains(h.Addresses, a) })
}

// addTeams adds the teams. It keeps the valid parts of an invalid one, because containers reach more without it.
func (s *State) addTeams(in *dispatchv1.NetworkState) error {
	if len(in.GetTeams()) == 0 {
		return nil
	}
	var errs []error
	s.Teams = map[id.ID]Team{}
	taken := map[uint32]bool{0: true}
	for _, m := range in.GetTeams() {
		x, idErr := parseID(m.GetId())
		ports, err := mergePortRanges(m.GetNodePorts())
		errs = append(errs, wrap("team", x.String(), errors.Join(idErr, err)))
		number := crc32.ChecksumIEEE(x[:])
		for taken[number] {
			number++
		}
		s.Teams[x], taken[number] = Team{number, ports}, true
	}
	return errors.Join(errs...)
}

// addHosts adds the hosts. It keeps the valid parts of an invalid one, too.
func (s *State) addHosts(in *dispatchv1.NetworkState) error {
	var errs []error
	for _, m := range in.GetHosts() {
		h, err := parseHost(m)
		if len(s.Teams) == 0 { // only the rules for teams use them, and each change of a host needs a full comparison
			h.Ports = nil
		}
		s.Hosts, errs = append(s.Hosts, h), append(errs, wrap("host", fmt.Sprintf("%x", m.GetNode()), err))
	}
	return errors.Join(errs...)
}

func parseHost(in *dispatchv1.NetworkHost) (h Host, err error) {
	open, badOpen := parsePorts(in.GetPorts())
	limited, badLimited := parsePorts(in.GetLimitedPorts())
	h, err = Host{Ports: open, LimitedPorts: limited, Older: in.GetOlder()}, errors.Join(badOpen, badLimited)
	for _, text := range in.GetAddresses() {
		a, invalid := netip.ParseAddr(text)
		if err = errors.Join(err, invalid); invalid == nil {
			h.Addresses = append(h.Addresses, a.Unmap().WithZone(""))
		}
	}
	return h, err
}

// mergePortRanges joins ranges that overlap, because the kernel refuses those.
func mergePortRanges(in []*dispatchv1.PortRange) (out []PortRange, err error) {
	for _, r := range slices.SortedFunc(slices.Values(in), func(a, b *dispatchv1.PortRange) int { return cmp.Compare(a.GetFirst(), b.GetFirst()) }) {
		switch last := len(out) - 1; {
		case r.GetFirst() == 0 || r.GetFirst() > r.GetLast() || r.GetLast() > math.MaxUint16:
			return nil, fmt.Errorf("ports %d to %d: want a range within 1 to %d", r.GetFirst(), r.GetLast(), math.MaxUint16)
		case last >= 0 && r.GetFirst() <= out[last].Last:
			out[last].Last = max(out[last].Last, r.GetLast())
		default:
			out = append(out, PortRange{r.GetFirst(), r.GetLast()})
		}
	}
	return out, nil
}

// TeamPorts returns the ports that teams publish on this node. The value is true for a port of every node, and false for one in mode host.
func (s *State) TeamPorts() map[NodePort]bool {
	ports := map[NodePort]bool{}
	for _, r := range s.Services {
		if !r.Value.Team.IsZero() {
			for _, p := range r.Value.Ports {
				ports[p.NodePort] = true
			}
		}
	}
	if len(s.Teams) == 0 {
		return ports
	}
	for _, t := range s.Grouped() {
		if t.Node == s.Self && !t.Team.IsZero() {
			for _, p := range t.HostPorts {
				ports[p.NodePort] = false
			}
		}
	}
	return ports
}
