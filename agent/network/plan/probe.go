package plan

import (
	_ "embed" // for the rules
	"fmt"
	"slices"
)

// "ctl network check" tries the way from a process of the host to the published ports without a connection to a service, which
// could refuse the client or log an error. It connects to ProbedPort of the host, and listens on ProbeTarget in the router.

const (
	// ProbedPort is a TCP port on which no process can listen.
	ProbedPort = 0
	// ProbeTarget is a TCP port that no service can publish.
	ProbeTarget = 7946
)

var (
	//go:embed host_probe.nft
	hostProbeRules string
	//go:embed router_probe.nft
	routerProbeRules string

	hostProbeIPv6Rules, routerProbeIPv6Rules = rulesToIPv6(hostProbeRules), rulesToIPv6(routerProbeRules)
)

// addProbe adds the rules that lead from ProbedPort to ProbeTarget.
func (p *Plans) addProbe() {
	p.IPv4.Router.Rules += routerProbeRules
	p.IPv6.Router.Rules += routerProbeIPv6Rules
	p.IPv4.Host.Rules += hostProbeRules
	if p.IPv6.Host.Rules != "" {
		p.IPv6.Host.Rules += hostProbeIPv6Rules
	}
}

// ReadyTCPPorts returns the published TCP ports that lead to a ready task, in ascending order. Those for some clients only come
// last, because they can refuse the host.
func (o *Objects) ReadyTCPPorts() []uint16 {
	var open, limited []uint16
	for p, backends := range o.ports {
		if p.Protocol != "tcp" || len(backends) == 0 {
			continue
		}
		if _, isLimited := o.Router.Elements[Element{"limited_ports", fmt.Sprintf("%s . %s", RouterAddress.Addr(), p)}]; isLimited {
			limited = append(limited, p.Number)
		} else {
			open = append(open, p.Number)
		}
	}
	slices.Sort(open)
	slices.Sort(limited)
	return append(open, limited...)
}
