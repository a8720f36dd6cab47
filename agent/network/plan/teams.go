package plan

import (
	_ "embed" // for the rules
	"fmt"
	"net/netip"
	"strings"

	"github.com/skep-project/skep/agent/network/state"
	"github.com/skep-project/skep/internal/containerip"
)

var (
	//go:embed teams.nft
	teamRules string
	// teamIPv6Rules has ip6 before skep, saddr and daddr, and the IPv6 address of the host.
	teamIPv6Rules = strings.NewReplacer("ipv4_addr", "ipv6_addr", "ip s", "ip6 s", "ip d", "ip6 d",
		HostAddress.Addr().String(), hostIPv6.String()).Replace(teamRules)
	hostIPv6 = containerip.ToIPv6(HostAddress.Addr())
)

// addTeams adds the rules for teams, and their elements for the tasks and services of s, which can be a part of the state.
func (b *Basis) addTeams(p *Plans, s *state.State) {
	if len(s.Teams) > 0 || b.HadTeams {
		p.IPv4.Router.Rules += teamRules
		p.IPv6.Router.Rules += teamIPv6Rules
	}
	if len(s.Teams) > 0 {
		p.confineTeams(s)
	}
	p.yieldPorts(s, b.Underlay.Listeners)
	p.IPv4.yieldAddresses(s)
}

// confineTeams adds the elements for the rules in teams.nft.
func (p Plans) confineTeams(s *state.State) {
	for _, t := range s.Tasks.All() {
		if !t.Team.IsZero() {
			p.addTeamTask(s, t)
		}
	}
	for port := range p.IPv4.floating {
		p.routerFor(port.Address).Elements[floatingElement(port)] = ""
	}
	for _, r := range []Ruleset{p.IPv4.Router, p.IPv6.Router} {
		for port := range p.IPv4.ports {
			r.Elements[Element{"own_ports", port.String()}] = ""
		}
		for _, svc := range s.Services.All() {
			for _, port := range svc.Ports {
				r.Elements[Element{"swarm_ports", port.String()}] = ""
				if !svc.Team.IsZero() {
					r.Elements[Element{"team_ports", port.String()}] = ""
				}
			}
		}
	}
}

// addTeamTask adds the addresses of a task of a team. All teams without a task on this node have the number 0.
func (p Plans) addTeamTask(s *state.State, t state.Task) {
	team := s.Teams[t.Team]
	for _, at := range t.Attachments {
		n, addresses := s.Networks[at.Network], []netip.Addr{at.Address}
		if n.IPv6 { // otherwise an IPv6 address only answers the clients of published ports
			addresses = append(addresses, containerip.ToIPv6(at.Address))
		}
		for _, a := range addresses {
			if n.SeparatesTeams() {
				p.routerFor(a).separate(a, team)
			}
			if s.IsLocal(t) {
				p.routerFor(a).confine(a, team)
			}
		}
	}
}

// separate keeps other teams from an address, and the address from other teams.
func (r Ruleset) separate(a netip.Addr, team state.Team) {
	r.Elements[Element{"team_addresses", a.String()}] = ""
	r.Elements[Element{"team_numbers", a.String()}] = fmt.Sprint(team.Number)
	r.Elements[Element{"team_members", fmt.Sprintf("%d . %s", team.Number, a)}] = ""
}

// confine keeps an address from the hosts of the swarm.
func (r Ruleset) confine(a netip.Addr, team state.Team) {
	r.Elements[Element{"confined", a.String()}] = ""
	for _, ports := range team.NodePorts {
		key := fmt.Sprintf("%s . %d", a, ports.First)
		if ports.Last > ports.First { // nft refuses a range of one port
			key += fmt.Sprint("-", ports.Last)
		}
		r.Elements[Element{"node_ports", key}] = ""
	}
}

// addHosts adds the addresses that the containers of teams must not reach.
func (p Plans) addHosts(s *state.State, u Underlay) {
	if len(s.Teams) == 0 {
		return
	}
	p.IPv6.Router.Elements[Element{"own_host", singleIP(hostIPv6).String()}] = ""
	for _, local := range u.Local {
		p.routerFor(local.Addr()).Elements[Element{"own_host", local.String()}] = ""
	}
	for _, h := range s.Hosts {
		for _, a := range h.Addresses {
			r := p.routerFor(a)
			r.Elements[Element{"hosts", a.String()}] = ""
			for _, port := range h.Ports {
				r.Elements[Element{"host_ports", fmt.Sprintf("%s . %s", a, port.NodePort)}] = ""
			}
		}
	}
}

// routerFor returns the router's table for the family of an address.
func (p Plans) routerFor(a netip.Addr) Ruleset {
	if a.Is4() {
		return p.IPv4.Router
	}
	return p.IPv6.Router
}
