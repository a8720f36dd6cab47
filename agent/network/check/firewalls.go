package check

import (
	"errors"
	"fmt"
	"os/exec"
	"strings"

	"github.com/skep-project/skep/agent/network/nftables"
	"github.com/skep-project/skep/agent/network/plan"
)

// refusalFaults returns why the firewalls of other programs refuse all packets of containers.
func refusalFaults(findings []nftables.Finding) (faults []fault) {
	for _, f := range findings {
		var text string
		switch f.Problem {
		case nftables.DropsByPolicy:
			text = fmt.Sprintf("the host drops forwarded packets: %s has the policy drop", f.Chain)
		case nftables.RefusesByLastRule:
			text = fmt.Sprintf("the host refuses forwarded packets: the last rule of %s", f.Chain)
		case nftables.NoSafePlace:
			text = fmt.Sprintf("the host refuses forwarded packets, and Skep cannot make an exception for containers: %s ends with a rule for all packets, "+
				"and is called in more than one place; move that rule to the chains that call it", f.Chain)
		case nftables.Unreadable:
			text = fmt.Sprintf("the rules of legacy iptables cannot be read: %v", f.Err)
			if errors.Is(f.Err, exec.ErrNotFound) {
				text = fmt.Sprintf("the host has rules of legacy iptables, which may refuse forwarded packets, but no program %s to read them: install the package iptables", f.Chain.Legacy)
			}
		default:
			continue
		}
		if f.Chain.Table == nftables.FirewalldTable {
			text += fmt.Sprintf(`; run "%s"`, firewalldCommands())
		}
		faults = append(faults, fault{text: text, outside: true, ipv6: f.Chain.Family == "ip6"})
	}
	return faults
}

// bypassFaults returns the rules of other firewalls that do not block what the operator expects. They are no reason why a
// connection fails.
func bypassFaults(findings []nftables.Finding) (faults []fault) {
	for _, f := range findings {
		var format string
		switch f.Problem {
		case nftables.RulesSkipped:
			format = "rules in %s do not apply to containers and published ports, because Skep's own rules precede them; " +
				"if that lasts longer than 5 seconds, see the daemon's log"
		case nftables.RuleAfterCatchAll:
			format = "a rule in %s does not protect containers and published ports, because it follows a rule that refuses all packets; move it before that rule"
		default:
			continue
		}
		faults = append(faults, fault{text: fmt.Sprintf(format, f.Chain), outside: true})
	}
	return faults
}

// uncheckedRules returns what the check cannot know about the firewalls: whether they block what the operator wants to block.
func uncheckedRules(report nftables.Report) (parts []string) {
	add := func(format string, chains []nftables.Chain) {
		var names []string
		for _, c := range chains {
			names = append(names, c.String())
		}
		if len(names) > 0 {
			parts = append(parts, fmt.Sprintf(format, someOf(names)))
		}
	}
	add("who may connect to published ports: they pass the default of %s, so only a rule that refuses a client limits them", report.Passed)
	add("which connections of containers and to published ports the rules of the host refuse: see %s", report.Filtering)
	return parts
}

// firewalldCommands returns the commands that let containers reach the outside. The ports of the host stay closed to them.
// firewall-cmd makes one change in each call.
func firewalldCommands() string {
	var commands strings.Builder
	for _, change := range []string{
		"--new-zone=skep", "--zone=skep --change-interface=" + plan.HostLink, "--new-policy=skep-out",
		"--policy=skep-out --add-ingress-zone=skep", "--policy=skep-out --add-egress-zone=ANY", "--policy=skep-out --set-target=ACCEPT",
	} {
		commands.WriteString("firewall-cmd --permanent " + change + "; ")
	}
	return commands.String() + "firewall-cmd --reload"
}
