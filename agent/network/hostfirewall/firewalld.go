package hostfirewall

import (
	"fmt"
	"strings"

	"github.com/skep-project/skep/agent/network/hostfirewall/firewalld"
	"github.com/skep-project/skep/internal/shell"
)

// containers is the link of the daemon. Any owner would do, because this package does not delete anything.
var containers = firewalld.RouterLink("/run/skep")

// nowAndPermanently returns the commands that make a change without a reload, and keep it.
func nowAndPermanently(options string) string {
	return "firewall-cmd " + options + " && firewall-cmd --permanent " + options
}

func firewalldProblems(c *firewalld.Config) (problems []Problem) {
	if zone := c.ChosenZone(containers); zone != "" && !c.MayForward(containers, zone) {
		problems = append(problems, Problem{
			Kind: ContainersBlocked, Fix: policyCommands(zone),
			Text: fmt.Sprintf("containers cannot reach other machines, because no policy of firewalld lets their zone %s forward packets to the outside", zone),
		})
	}
	if policy := c.BlockingPolicy(containers); policy != "" {
		problems = append(problems, Problem{
			Kind: ContainersBlocked,
			Text: fmt.Sprintf("containers cannot reach other machines, because the policy %s of firewalld refuses all their packets; let it accept the sources %s and %s",
				policy, containers.Sources[0].Addr(), containers.Sources[1].Addr()),
		})
	}
	if c.NeedsReload(containers) {
		problems = append(problems, Problem{
			Kind: ContainersBlocked, Fix: "firewall-cmd --reload",
			Text: "containers reach other machines only if you reload firewalld after the first one has started, " +
				"because the zone trusted does not accept packets or firewalld has FlushAllOnReload=no",
		})
	}
	if c.Rules.IsStrict {
		problems = append(problems, Problem{
			Kind: ContainersBlocked, Text: "firewalld rejects connections to published ports, because it has StrictForwardPorts=yes",
			Fix: "sed -i 's/^StrictForwardPorts=.*/StrictForwardPorts=no/' /etc/firewalld/firewalld.conf && firewall-cmd --reload",
		})
	}
	return problems
}

// policyCommands returns the commands that let containers in a zone reach other machines. The zone can have other links too, so the
// policy accepts only the sources of containers.
func policyCommands(zone string) string {
	const command = "firewall-cmd --permanent --policy=containers-out "
	commands := []string{"firewall-cmd --permanent --new-policy=containers-out", command + "--add-ingress-zone=" + shell.Quote(zone), command + "--add-egress-zone=ANY"}
	for _, source := range containers.Sources {
		commands = append(commands, fmt.Sprintf("%s--add-rich-rule='rule family=%s source address=%s accept'", command, firewalld.FamilyOf(source), source.Addr()))
	}
	return strings.Join(append(commands, "firewall-cmd --reload"), " && ")
}
