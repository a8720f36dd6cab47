// Package hostfirewall tells an operator what to change in the firewalls of a host: ufw, firewalld, nftables and iptables.
//
// [Problems] and [DenyingInput] need root but no daemon, and change nothing. They look at the network namespace of the calling
// thread. The packages foreign and firewalld below this one read the rules, and make the changes that need no operator.
//
// Invariant: a port counts as closed only if the rules refuse each source. A rule that cannot be evaluated may open it, and
// the port then counts as restricted.
package hostfirewall

import (
	"context"
	"errors"
	"fmt"
	"net/netip"

	"github.com/skep-project/skep/agent/network/hostfirewall/firewalld"
	"github.com/skep-project/skep/agent/network/hostfirewall/foreign"
	"github.com/skep-project/skep/agent/network/nftables"
	"github.com/skep-project/skep/agent/network/plan"
)

// A Port is a port of the host that other nodes must reach.
type Port struct {
	// Protocol is "tcp" or "udp".
	Protocol string
	Number   uint16
}

// String returns the port in the form 2377/tcp.
func (p Port) String() string { return fmt.Sprintf("%d/%s", p.Number, p.Protocol) }

// A Kind says what a problem breaks.
type Kind int

const (
	// ClosedPorts means that other nodes cannot reach some ports. That does not harm a swarm of one node.
	ClosedPorts Kind = iota + 1
	// RestrictedPorts means that only some machines can reach some ports. That is correct if they include all other nodes.
	RestrictedPorts
	// ContainersBlocked means that containers do not reach other machines, or that published ports do not answer.
	ContainersBlocked
	// RuleDoesNotHold means that a rule of the operator does not protect published ports.
	RuleDoesNotHold
)

// A Problem is something that the operator should change in a firewall of the host.
type Problem struct {
	Kind Kind
	// Text is one sentence without a final period.
	Text string
	// Fix is one command line in the syntax of that firewall. It is empty if no command helps. For RestrictedPorts, the operator must
	// replace the word NODE_IP in it.
	Fix string
	// Ports are those that are closed or restricted.
	Ports []Port
}

// Problems returns the problems of all firewalls. address is the one at which other nodes reach this host. If it is zero, or no link
// has it, a port counts as closed only if it is closed on all links, and as restricted if it is closed on some. With an error,
// Problems also returns what it has found.
func Problems(ctx context.Context, address netip.Addr, ports []Port) ([]Problem, error) {
	config, configErr := firewalld.Read(ctx)
	filters, filtersErr := foreign.ReadInputFilters(ctx)
	arrivals, err := arrivalsAt(address)
	if err != nil {
		return nil, err
	}
	var problems []Problem
	for _, f := range filters {
		problems = append(problems, input{f, config, arrivals}.problems(ports)...)
	}
	report, reportErr := foreign.Exception{Link: plan.HostLink, Comment: "skep"}.Inspect(ctx)
	problems = append(problems, forwardProblems(report.Findings)...)
	if crash := nftables.FindCrash(ctx); crash != nil {
		problems = append(problems, Problem{Kind: ContainersBlocked, Text: "the daemon cannot change the rules for containers: " + crash.Error()})
	}
	if config != nil {
		problems = append(problems, firewalldProblems(config)...)
	}
	return problems, errors.Join(configErr, filtersErr, reportErr)
}

// unassignedPort stands for a port that no rule names.
const unassignedPort = 4

// DenyingInput returns "ufw", "firewalld", "nftables" or "iptables" if that firewall refuses new connections to the host by default, on
// at least one link to other machines. Otherwise it returns "".
func DenyingInput(ctx context.Context) (string, error) {
	arrivals, err := arrivalsAt(netip.Addr{})
	if err != nil {
		return "", err
	}
	filters, err := foreign.ReadInputFilters(ctx)
	for _, f := range filters {
		for _, c := range arrivals {
			if c.Protocol, c.Port = "tcp", unassignedPort; f.RefusesByDefault(c) {
				return f.Program, nil
			}
		}
	}
	return "", err
}

// forwardProblems returns what the daemon cannot correct in the chains for forwarded packets.
func forwardProblems(findings []foreign.Finding) (problems []Problem) {
	for _, f := range findings {
		switch f.Problem {
		case foreign.NoSafePlace:
			problems = append(problems, Problem{Kind: ContainersBlocked, Text: f.Describe()})
		case foreign.RuleAfterCatchAll:
			problems = append(problems, Problem{Kind: RuleDoesNotHold, Text: f.Describe()})
		}
	}
	return problems
}
