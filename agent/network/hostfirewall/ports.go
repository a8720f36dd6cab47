package hostfirewall

import (
	"fmt"
	"slices"
	"strings"

	"github.com/skep-project/skep/agent/network/hostfirewall/firewalld"
	"github.com/skep-project/skep/agent/network/hostfirewall/foreign"
	"github.com/skep-project/skep/internal/shell"
)

// This file finds the ports between nodes that a firewall closes or restricts, and the commands that open them.

// nodeIP stands for the address of another node in a command.
const nodeIP = "NODE_IP"

// An input is one filter of the host, with the ways on which connections from other nodes can arrive at it.
type input struct {
	*foreign.InputFilter
	firewalld *firewalld.Config // nil without firewalld
	arrivals  []foreign.Connection
}

// problems returns one problem for the closed ports and one for the restricted ports, if there are any.
func (in input) problems(ports []Port) (problems []Problem) {
	var closed, restricted []Port
	for _, p := range ports {
		switch {
		case len(in.refused(p, in.Refuses)) == len(in.arrivals):
			closed = append(closed, p)
		case len(in.refused(p, in.RefusesByDefault)) > 0:
			restricted = append(restricted, p)
		}
	}
	if len(closed) > 0 {
		problems = append(problems, in.closedProblem(closed))
	}
	if len(restricted) > 0 {
		problems = append(problems, in.restrictedProblem(restricted))
	}
	return problems
}

// refused returns the connections to a port for which refuses is true.
func (in input) refused(p Port, refuses func(foreign.Connection) bool) (refused []foreign.Connection) {
	for _, c := range in.arrivals {
		if c.Protocol, c.Port = p.Protocol, p.Number; refuses(c) {
			refused = append(refused, c)
		}
	}
	return refused
}

func (in input) closedProblem(ports []Port) Problem {
	text := fmt.Sprintf("%s does not let other machines connect to %s%s", in.Program, list(ports), in.lastingAdvice())
	var commands []string
	for _, p := range ports {
		command := in.openCommand(p, in.refused(p, in.Refuses)[0])
		if command == "" {
			text += fmt.Sprintf("; remove the rule that refuses %s before the usual rules of %s", p, in.Program)
			continue
		}
		commands = append(commands, command)
	}
	return Problem{Kind: ClosedPorts, Text: text, Fix: strings.Join(commands, " && "), Ports: ports}
}

func (in input) restrictedProblem(ports []Port) Problem {
	var links, commands []string
	for _, p := range ports {
		refused := in.refused(p, in.RefusesByDefault)
		for _, c := range refused {
			if c.Link != "" && !slices.Contains(links, c.Link) {
				links = append(links, c.Link)
			}
		}
		commands = append(commands, in.admitCommand(p, refused[0]))
	}
	text := fmt.Sprintf("%s admits only some connections to %s, and refuses others", in.Program, list(ports))
	if len(links) > 0 {
		text += " on " + strings.Join(links, ", ")
	}
	text += in.lastingAdvice() + "; this needs no fix if the rules admit all other nodes, and otherwise replace " + nodeIP + " with the address of each missing node"
	return Problem{Kind: RestrictedPorts, Text: text, Fix: strings.Join(commands, " && "), Ports: ports}
}

func list(ports []Port) string {
	var names []string
	for _, p := range ports {
		names = append(names, p.String())
	}
	return strings.Join(names, ", ")
}

// lastingAdvice returns the end of the text for a firewall that forgets new rules at a reboot, and otherwise "".
func (in input) lastingAdvice() string {
	if in.Program == "ufw" || in.Program == "firewalld" {
		return ""
	}
	return fmt.Sprintf(" (%s); also add new rules to the file that the host loads at boot", in.Chain)
}

// openCommand returns the command that opens a port for all sources, or "" if there is none. c is a connection that the filter refuses.
//
// The usual commands of ufw and firewalld put a rule behind the operator's rules that refuse. That keeps blocked machines out, but has
// no effect if such a rule closes the port itself. Only then does the command put the rule first.
func (in input) openCommand(p Port, c foreign.Connection) string {
	route := in.Route(c)
	switch in.Program {
	case "ufw":
		passes, enters := route[map[bool]string{false: "ufw-user-input", true: "ufw6-user-input"}[c.IPv6]]
		switch {
		case passes:
			return "ufw allow " + p.String()
		case enters:
			return ufwPrepend(p.String())
		}
		return ""
	case "firewalld":
		if in.firewalld == nil {
			return nowAndPermanently("--add-port=" + p.String())
		}
		chain := "IN_" + in.firewalld.ZoneOf(c.Link)
		if in.Chain.Family == "inet" { // firewalld uses nftables, and not iptables
			chain = "filter_" + chain
		}
		switch _, enters := route[chain]; {
		case route[chain+"_allow"]:
			return nowAndPermanently(in.zoneOption(c) + "--add-port=" + p.String())
		case enters:
			return in.firstRichRule(p, c, "")
		}
		return ""
	}
	return in.insertCommand(p, c, "")
}

// admitCommand returns the command that opens a port for the source nodeIP, before all other rules.
func (in input) admitCommand(p Port, c foreign.Connection) string {
	switch in.Program {
	case "ufw":
		return fmt.Sprintf("ufw prepend allow from %s to any port %d proto %s", nodeIP, p.Number, p.Protocol)
	case "firewalld":
		return in.firstRichRule(p, c, fmt.Sprintf("family=%s source address=%s ", map[bool]string{false: "ipv4", true: "ipv6"}[c.IPv6], nodeIP))
	}
	return in.insertCommand(p, c, nodeIP)
}

// ufwPrepend returns the commands that make a rule the first one. "ufw prepend" skips a rule that exists, also with the action deny,
// so "allow" first replaces such a rule, and "delete" removes it.
func ufwPrepend(rule string) string {
	return fmt.Sprintf("ufw allow %[1]s && ufw delete allow %[1]s && ufw prepend allow %[1]s", rule)
}

// firstRichRule returns the commands that accept a port before all other rules of the zone of c. source is empty, or ends with a space.
func (in input) firstRichRule(p Port, c foreign.Connection, source string) string {
	return nowAndPermanently(fmt.Sprintf("%s--add-rich-rule='rule priority=-32768 %sport port=%d protocol=%s accept'", in.zoneOption(c), source, p.Number, p.Protocol))
}

// zoneOption returns the option of firewall-cmd for the zone in which c arrives, with a space after it. It is empty for the default zone.
func (in input) zoneOption(c foreign.Connection) string {
	if in.firewalld == nil || in.firewalld.ZoneOf(c.Link) == in.firewalld.DefaultZone {
		return ""
	}
	return "--zone=" + shell.Quote(in.firewalld.ZoneOf(c.Link)) + " "
}

// insertCommand returns the command of nftables or iptables that accepts a port before all other rules. An empty source means all.
func (in input) insertCommand(p Port, c foreign.Connection, source string) string {
	family := map[bool]string{false: "ip", true: "ip6"}[c.IPv6]
	if in.Program == "nftables" {
		if source != "" {
			source = family + " saddr " + source + " "
		}
		return fmt.Sprintf("nft insert rule %s %s %s %s%s dport %d accept",
			in.Chain.Family, shell.Quote(in.Chain.Table), shell.Quote(in.Chain.Name), source, p.Protocol, p.Number)
	}
	program := family + "tables"
	if in.Chain.Legacy != "" {
		program = in.Chain.Legacy
	}
	if source != "" {
		source = "-s " + source + " "
	}
	return fmt.Sprintf("%s -I INPUT %s-p %s --dport %d -j ACCEPT", program, source, p.Protocol, p.Number)
}
