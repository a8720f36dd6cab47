package hostcheck

import (
	"cmp"
	"context"
	"slices"

	"github.com/skep-project/skep/agent/network/hostfirewall"
	"github.com/skep-project/skep/agent/network/router"
	"github.com/skep-project/skep/agent/volume"
	"github.com/skep-project/skep/internal/hostreport"
)

// This file reports the firewall rules and routing rules of the host that the daemon cannot work around.

// checkFirewallPorts lists the ports between nodes that a firewall closes or restricts. They never become a fault of the node, because
// a swarm of one node does not need them, and in a larger swarm the managers report the nodes that cannot be reached.
func checkFirewallPorts(ctx context.Context, h Host) ([]hostreport.Result, error) {
	return h.firewallPortResults(func(ports []hostfirewall.Port) ([]hostfirewall.Problem, error) {
		problems, err := hostfirewall.Problems(ctx, h.Address, ports)
		return slices.DeleteFunc(problems, func(p hostfirewall.Problem) bool { return len(p.Ports) == 0 }), err
	})
}

// firewallPortResults returns the results for a firewall that has the problems of problemsOf. A command opens a port of the data path
// only if the swarm has that port, or if the result says that the port is a guess.
func (h Host) firewallPortResults(problemsOf func([]hostfirewall.Port) ([]hostfirewall.Problem, error)) ([]hostreport.Result, error) {
	var ports, dataPorts []hostfirewall.Port
	if !h.IsWorker {
		ports = append(ports, hostfirewall.Port{Protocol: "tcp", Number: cmp.Or(h.ManagerPort, defaultManagerPort)})
	}
	numbers, isKnown := h.dataPorts()
	for _, number := range numbers {
		dataPorts = append(dataPorts, hostfirewall.Port{Protocol: "udp", Number: number})
	}
	if len(dataPorts) == 1 {
		ports = append(ports, dataPorts[0])
	}
	problems, err := problemsOf(append(ports, hostfirewall.Port{Protocol: "tcp", Number: volume.MovePort}))
	for i, p := range problems {
		if !isKnown && slices.Contains(p.Ports, dataPorts[0]) {
			problems[i].Text += `; for a swarm without encryption or with another UDP port, run "ctl host check --data-path-port PORT" instead`
		}
	}
	if len(dataPorts) == 1 || err != nil {
		return firewallResults(problems), err
	}
	ofData, err := problemsOf(dataPorts)
	for _, p := range ofData {
		if p.Kind == hostfirewall.ClosedPorts && len(p.Ports) == len(dataPorts) { // an open one is probably that of the swarm
			p.Text += "; " + defaultDataPorts + `, and "ctl host check --worker --data-path-port PORT" prints the command that opens it`
			p.Fix = ""
			problems = append(problems, p)
		}
	}
	return firewallResults(problems), err
}

// checkFirewall lists the rules that block containers, and those that do not protect published ports.
func checkFirewall(ctx context.Context, h Host) ([]hostreport.Result, error) {
	problems, err := hostfirewall.Problems(ctx, h.Address, nil)
	return firewallResults(problems), err
}

func firewallResults(problems []hostfirewall.Problem) (results []hostreport.Result) {
	for _, p := range problems {
		switch p.Kind {
		case hostfirewall.ClosedPorts:
			results = append(results, limited("connections from other nodes", p.Text, p.Fix))
		case hostfirewall.RestrictedPorts:
			results = append(results, limited("connections from some machines", p.Text, p.Fix))
		case hostfirewall.RuleDoesNotHold:
			results = append(results, limited("a rule of the firewall", p.Text, p.Fix))
		case hostfirewall.ContainersBlocked:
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
