package hostcheck

import (
	"cmp"
	"context"
	"slices"

	"github.com/skep-project/skep/agent/network/firewall"
	"github.com/skep-project/skep/agent/network/overlay"
	"github.com/skep-project/skep/agent/network/router"
	"github.com/skep-project/skep/agent/volume"
	"github.com/skep-project/skep/internal/hostreport"
)

// This file reports the firewall rules and routing rules of the host that the daemon cannot work around.

// checkFirewallPorts lists the ports between nodes that a firewall closes. They never become a fault of the node, because a swarm of
// one node does not need them, and in a larger swarm the managers report the nodes that cannot be reached.
func checkFirewallPorts(ctx context.Context, h Host) ([]hostreport.Result, error) {
	problems, err := firewall.Problems(ctx, h.Address, h.swarmPorts())
	return firewallResults(slices.DeleteFunc(problems, func(p firewall.Problem) bool { return p.Kind != firewall.ClosedPorts })), err
}

// swarmPorts returns the ports of this host to which other nodes connect.
func (h Host) swarmPorts() (ports []firewall.Port) {
	if isWorker := h.InSwarm && h.ManagerPort == 0; !isWorker {
		ports = append(ports, firewall.Port{Protocol: "tcp", Number: cmp.Or(h.ManagerPort, defaultManagerPort)})
	}
	return append(ports, firewall.Port{Protocol: "udp", Number: cmp.Or(h.DataPort, overlay.WireGuardPort)}, firewall.Port{Protocol: "tcp", Number: volume.MovePort})
}

// checkFirewall lists the rules that block containers, and those that do not protect published ports.
func checkFirewall(ctx context.Context, h Host) ([]hostreport.Result, error) {
	problems, err := firewall.Problems(ctx, h.Address, nil)
	return firewallResults(problems), err
}

func firewallResults(problems []firewall.Problem) (results []hostreport.Result) {
	for _, p := range problems {
		switch p.Kind {
		case firewall.ClosedPorts:
			results = append(results, limited("connections from other nodes", p.Text, p.Fix))
		case firewall.RuleDoesNotHold:
			results = append(results, limited("a rule of the firewall", p.Text, p.Fix))
		case firewall.ContainersBlocked:
			results = append(results, broken(p.Text, p.Fix))
		}
	}
	return results
}

// checkRouting lists the routes and rules that cut off published ports or containers.
func checkRouting(ctx context.Context, _ Host) (results []hostreport.Result, err error) {
	problems, err := router.RoutingProblems(ctx)
	for _, p := range problems {
		results = append(results, broken(p.Message, p.Command))
	}
	return results, err
}
