package plan

import (
	_ "embed" // for the rules
	"fmt"
	"net/netip"
	"strings"

	"github.com/skep-project/skep/agent/network/state"
	"github.com/skep-project/skep/internal/containerip"
	"github.com/skep-project/skep/internal/portspec"
)

var (
	//go:embed limits.nft
	hostLimitRules string
	//go:embed limits_router.nft
	routerLimitRules string

	// limitRulesToIPv6 writes ip6 before skep, saddr and daddr, and the IPv6 addresses of the host and of loopback.
	limitRulesToIPv6 = strings.NewReplacer("ipv4_addr", "ipv6_addr", "ip s", "ip6 s", "ip d", "ip6 d",
		HostAddress.Addr().String(), hostIPv6.String(), "127.0.0.0/8", "::1")
	hostLimitIPv6Rules   = limitRulesToIPv6.Replace(hostLimitRules)
	routerLimitIPv6Rules = limitRulesToIPv6.Replace(routerLimitRules)
)

// addLimits adds the rules for limited ports, and their elements for the tasks and services of s, which can be a part of the state.
func (p *Plans) addLimits(s *state.State) {
	if !s.HadLimits {
		return
	}
	p.IPv4.Router.Rules += routerLimitRules
	p.IPv6.Router.Rules += routerLimitIPv6Rules
	p.IPv4.Host.Rules += hostLimitRules
	if p.IPv6.Host.Rules != "" {
		p.IPv6.Host.Rules += hostLimitIPv6Rules
	}
	aliases := aliasesOf(s)
	for port, limit := range s.Limits() {
		if port.Address.IsValid() {
			p.limitPort(inFamilyOf(port.Address, aliases[port.Address]), port.NodePort, limit)
			continue
		}
		p.limitPort(RouterAddress.Addr(), port.NodePort, limit)
		p.limitPort(containerip.ToIPv6(RouterAddress.Addr()), port.NodePort, limit)
		if limit.IsLoopbackOnly() {
			p.IPv4.publishOnLoopback(port.NodePort)
			p.IPv6.publishOnLoopback(port.NodePort)
		}
	}
	for _, svc := range s.Services.All() {
		for _, port := range svc.Ports {
			if port.Limit != nil && !port.Limit.IsLoopbackOnly() {
				p.IPv4.Host.addIfLoaded(Element{"limited_swarm_ports", port.String()})
				p.IPv6.Host.addIfLoaded(Element{"limited_swarm_ports", port.String()})
			}
		}
	}
}

// limitPort limits a port at an address of the router. A limit without a range of that family closes the port there.
func (p *Plans) limitPort(at netip.Addr, port state.NodePort, limit *state.Limit) {
	elements := []Element{{"limited_ports", fmt.Sprintf("%s . %s", at, port)}}
	for _, clients := range limit.Clients {
		if clients.Addr().Is4() == at.Is4() {
			elements = append(elements, Element{port.Protocol + "_clients", fmt.Sprintf("%s . %d . %s", at, port.Number, portspec.FormatClients(clients))})
		}
	}
	for _, e := range elements {
		p.routerFor(at).Elements[e] = ""
		p.hostFor(at).addIfLoaded(e)
	}
}

// publishOnLoopback leaves a port at the other addresses of the nodes to their processes. The containers of teams must not reach those.
func (o *Objects) publishOnLoopback(port state.NodePort) {
	key := port.String()
	o.Host.addIfLoaded(Element{"loopback_ports", key})
	delete(o.Host.Elements, Element{"ports", key})
	delete(o.Router.Elements, Element{"own_ports", key})
	delete(o.Router.Elements, Element{"swarm_ports", key})
	delete(o.ports, port) // a probe arrives at another address
}

// addLimitedNodes adds the elements that keep containers from the limited ports of other nodes.
func (p *Plans) addLimitedNodes(s *state.State) {
	if !s.HadLimits {
		return
	}
	for _, h := range s.Hosts {
		for _, a := range h.Addresses {
			if a.IsLoopback() { // a node can reach its manager there, but the address leads to no other node
				continue
			}
			table := p.hostFor(a)
			table.addIfLoaded(Element{"node_addresses", a.String()})
			if h.Older {
				table.addIfLoaded(Element{"older_nodes", a.String()})
			}
			for _, port := range h.LimitedPorts {
				table.addIfLoaded(Element{"limited_host_ports", fmt.Sprintf("%s . %s", a, port.NodePort)})
			}
		}
	}
}

// hostFor returns the host's table for the family of an address.
func (p *Plans) hostFor(a netip.Addr) Ruleset {
	if a.Is4() {
		return p.IPv4.Host
	}
	return p.IPv6.Host
}
