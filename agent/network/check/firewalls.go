package check

import (
	"fmt"

	"github.com/skep-project/skep/agent/network/hostfirewall"
	"github.com/skep-project/skep/agent/network/hostfirewall/firewalld"
	"github.com/skep-project/skep/agent/network/hostfirewall/foreign"
	"github.com/skep-project/skep/agent/network/plan"
)

// refusalFaults returns why the firewalls of other programs refuse all packets of containers.
func refusalFaults(findings []foreign.Finding) (faults []fault) {
	for _, f := range findings {
		if !isBypass(f) {
			faults = append(faults, fault{text: f.Describe(), outside: true, ipv6: f.Chain.Family == "ip6"})
		}
	}
	return faults
}

// bypassFaults returns the rules of other firewalls that do not block what the operator expects. They are no reason why a
// connection fails.
func bypassFaults(findings []foreign.Finding) (faults []fault) {
	for _, f := range findings {
		if isBypass(f) {
			faults = append(faults, fault{text: f.Describe(), outside: true})
		}
	}
	return faults
}

func isBypass(f foreign.Finding) bool {
	return f.Problem == foreign.RulesSkipped || f.Problem == foreign.RuleAfterCatchAll
}

// uncheckedRules returns what the check cannot know about the firewalls: whether they block what the operator wants to block.
func uncheckedRules(report foreign.Report, servesPorts bool) (parts []string) {
	add := func(format string, chains []foreign.Chain) {
		var names []string
		for _, c := range chains {
			names = append(names, c.String())
		}
		if len(names) > 0 {
			parts = append(parts, fmt.Sprintf(format, someOf(names)))
		}
	}
	add("which connections of containers and to published ports the rules of the host refuse: see %s", report.Filtering)
	if servesPorts {
		add("whether the prerouting rules in %s admit other machines to published ports: try a port from a client", report.Prerouting)
	}
	return parts
}

// AskFirewalld adds the faults of firewalld: why it refuses all connections of containers to the outside, or all those to
// published ports. It calls read only if the answer depends on the host.
func (i *Inspection) AskFirewalld(read func() firewalld.Status) {
	if !i.have.HasRouter || i.from != "" && !i.destination.outside {
		return
	}
	add := func(text string) {
		i.faults, i.hostIsComplete = append(i.faults, fault{text: text, outside: true}), false
	}
	i.firewalld = read()
	if err := i.firewalld.Err; err != nil {
		add("firewalld can keep containers from reaching other machines: " + err.Error())
	}
	if i.firewalld.IsStrict && !i.leadsOutOfSwarm() {
		add("firewalld rejects connections to published ports, because /etc/firewalld/firewalld.conf has StrictForwardPorts=yes; set it to no, and reload firewalld")
	}
}

// AskInputRules adds the published ports that the input rules of the host keep from all other machines. It calls read only if the
// ports obey such rules, and the check concerns the whole node.
func (i *Inspection) AskInputRules(read func() []hostfirewall.Closed) {
	switch {
	case i.from != "" || i.have.Input == plan.InputIgnored:
	case i.have.Input == plan.InputClosed:
		const text = `all published ports are closed, because the kernel cannot apply the input rules of the host to them: run "ctl host check"`
		i.faults = append(i.faults, fault{text: text, outside: true})
	default:
		for _, c := range read() {
			text := c.Fault().Sentence()
			if c.Fix != "" {
				text += "; to admit all clients, run: " + c.Fix
			}
			i.faults = append(i.faults, fault{text: text, outside: true})
		}
	}
}
