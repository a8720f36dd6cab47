// Package firewall tells an operator what to change in the firewalls of a host: ufw, firewalld, nftables and iptables.
//
// [Problems] and [DenyingInput] need root but no daemon, and change nothing. They look at the network namespace of the calling
// thread. The packages nftables and firewalld read the rules, and make the changes that need no operator.
//
// Invariant: a port counts as closed only if the rules refuse each source. A rule that cannot be evaluated may open it.
package firewall

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/skep-project/skep/agent/network/firewalld"
	"github.com/skep-project/skep/agent/network/nftables"
	"github.com/skep-project/skep/agent/network/plan"
	"github.com/skep-project/skep/internal/shell"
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
	// Fix is one command line in the syntax of that firewall. It is empty if no command helps.
	Fix string
}

// Problems returns the problems of all firewalls. address is the one at which other nodes reach this host. If it is zero, or no link
// has it, a port counts as closed only if it is closed on all links. With an error, Problems also returns what it has found.
func Problems(ctx context.Context, address netip.Addr, ports []Port) ([]Problem, error) {
	config, configErr := firewalld.Read(ctx)
	filters, filtersErr := nftables.ReadInputFilters(ctx)
	arrivals, err := arrivalsAt(address)
	if err != nil {
		return nil, err
	}
	var problems []Problem
	for _, f := range filters {
		if closed := closedPorts(f, arrivals, ports); len(closed) > 0 {
			problems = append(problems, closedProblem(f, closed, zoneOption(config, arrivals)))
		}
	}
	report, reportErr := nftables.Exception{Link: plan.HostLink, Comment: "skep"}.Inspect(ctx)
	problems = append(problems, forwardProblems(report.Findings)...)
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
	filters, err := nftables.ReadInputFilters(ctx)
	for _, f := range filters {
		for _, c := range arrivals {
			if c.Protocol, c.Port = "tcp", unassignedPort; f.RefusesByDefault(c) {
				return f.Program, nil
			}
		}
	}
	return "", err
}

// closedPorts returns the ports that a filter refuses, wherever the connection arrives.
func closedPorts(f *nftables.InputFilter, arrivals []nftables.Connection, ports []Port) []Port {
	return slices.DeleteFunc(slices.Clone(ports), func(p Port) bool {
		return slices.ContainsFunc(arrivals, func(c nftables.Connection) bool {
			c.Protocol, c.Port = p.Protocol, p.Number
			return !f.Refuses(c)
		})
	})
}

// closedProblem names the closed ports of a filter. zone is the result of zoneOption.
func closedProblem(f *nftables.InputFilter, closed []Port, zone string) Problem {
	var names, commands []string
	for _, p := range closed {
		names = append(names, p.String())
		switch f.Program {
		case "ufw":
			commands = append(commands, "ufw allow "+p.String())
		case "iptables":
			program := map[string]string{"ip": "iptables", "ip6": "ip6tables"}[f.Chain.Family]
			if f.Chain.Legacy != "" {
				program = f.Chain.Legacy
			}
			commands = append(commands, fmt.Sprintf("%s -I INPUT -p %s --dport %d -j ACCEPT", program, p.Protocol, p.Number))
		case "nftables":
			commands = append(commands, fmt.Sprintf("nft insert rule %s %s %s %s dport %d accept",
				f.Chain.Family, shell.Quote(f.Chain.Table), shell.Quote(f.Chain.Name), p.Protocol, p.Number))
		}
	}
	text := fmt.Sprintf("%s does not let other machines connect to %s", f.Program, strings.Join(names, ", "))
	switch f.Program {
	case "firewalld":
		commands = []string{nowAndPermanently(zone + "--add-port=" + strings.Join(names, " --add-port="))}
	case "iptables", "nftables":
		text += fmt.Sprintf(" (%s); also add the rules to the file that the host loads at boot", f.Chain)
	}
	return Problem{Kind: ClosedPorts, Text: text, Fix: strings.Join(commands, " && ")}
}

// forwardProblems returns what the daemon cannot correct in the chains for forwarded packets.
func forwardProblems(findings []nftables.Finding) (problems []Problem) {
	for _, f := range findings {
		switch f.Problem {
		case nftables.NoSafePlace:
			problems = append(problems, Problem{Kind: ContainersBlocked, Text: f.Describe()})
		case nftables.RuleAfterCatchAll:
			problems = append(problems, Problem{Kind: RuleDoesNotHold, Text: f.Describe()})
		}
	}
	return problems
}
