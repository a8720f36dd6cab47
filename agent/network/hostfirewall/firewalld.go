package hostfirewall

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/skep-project/skep/agent/network/hostfirewall/firewalld"
	"github.com/skep-project/skep/agent/network/plan"
	"github.com/skep-project/skep/internal/lazy"
	"github.com/skep-project/skep/internal/shell"
)

// maxRules limits the rules that get a problem of their own. One more problem counts the others.
const maxRules = 5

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
	rules := bypassedRules(c)
	if len(rules) > maxRules {
		rules = append(rules[:maxRules], Problem{
			Kind: RuleDoesNotHold, Text: fmt.Sprintf("further rules of firewalld do not apply to published ports either: %d", len(rules)-maxRules),
		})
	}
	return append(problems, rules...)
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

// bypassedRules returns the rules that refuse clients. firewalld accepts each connection to a published port before it looks at
// zones and policies, so only a direct rule can refuse one.
func bypassedRules(c *firewalld.Config) (problems []Problem) {
	addRules := func(place string, rules []string) {
		for _, text := range slices.Sorted(slices.Values(rules)) {
			if r := firewalld.ParseRichRule(text); refusesClients(r) {
				problems = append(problems, bypassed(c, fmt.Sprintf("the rich rule '%s' in %s", text, place), r)...)
			}
		}
	}
	addTarget := func(place string, z firewalld.Zone) {
		if z.RefusesRest() {
			problems = append(problems, bypassed(c, fmt.Sprintf("the target %s of %s", strings.Trim(z.Target, "%"), place), firewalld.RichRule{})...)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(c.Zones)) {
		z := c.Zones[name]
		if isOfContainers(c, name) {
			continue
		}
		addRules("the zone "+name, z.RichRules)
		if hasClientLinks(c, name) || !z.RefusesAll() {
			addTarget("the zone "+name, z)
			continue
		}
		for _, source := range z.Sources { // a direct rule can repeat these
			prefix, _ := firewalld.ParseSource(source)
			problems = append(problems, bypassed(c, fmt.Sprintf("the source %s in the zone %s", source, name), firewalld.RichRule{Source: prefix, Rest: "drop"})...)
		}
	}
	leadsToPorts := func(zone string) bool { return slices.Contains([]string{"ANY", "HOST", c.ZoneFor(containers)}, zone) }
	for _, name := range slices.Sorted(maps.Keys(c.Policies)) {
		p := c.Policies[name]
		if !slices.ContainsFunc(p.Ingress, func(zone string) bool { return zone != "HOST" && !isOfContainers(c, zone) }) {
			continue
		}
		addRules("the policy "+name, p.RichRules)
		if slices.ContainsFunc(p.Egress, leadsToPorts) {
			addTarget("the policy "+name, p.Zone)
		}
	}
	return problems
}

// hasClientLinks reports whether a zone has the packets from another link than that of the containers.
func hasClientLinks(c *firewalld.Config, zone string) bool {
	isOther := func(link string) bool { return strings.TrimSuffix(link, "+") != plan.HostLink }
	return zone == c.DefaultZone || slices.ContainsFunc(c.Zones[zone].Interfaces, isOther)
}

// isOfContainers reports whether a zone has no packets but those of containers.
func isOfContainers(c *firewalld.Config, zone string) bool {
	return zone != "ANY" && len(c.Zones[zone].Sources) == 0 && !hasClientLinks(c, zone)
}

var (
	// hostOnly matches the rules for SSH, as fail2ban adds them, and those for ICMP. They are not meant for published ports.
	hostOnly = lazy.Regexp(`^(service name="ssh"|port port="(22|ssh)"|icmp-type|protocol value="(ipv6-)?icmp")`)
	// simpleRule matches the rules that a direct rule can repeat: those for all ports, or for some ports with numbers.
	simpleRule = lazy.Regexp(`^(?:port port="([\d-]+)" protocol="(tcp|udp)" )?(?:log|nflog|audit|drop|reject)\b`)
	// linkLocal contains the addresses that no client has.
	linkLocal = netip.MustParsePrefix("169.254.0.0/16")
)

// refusesClients reports whether the operator may expect a rule to protect a published port.
func refusesClients(r firewalld.RichRule) bool {
	isForContainers := !r.NotSource && (linkLocal.Contains(r.Source.Addr()) || slices.Contains(containers.Sources, r.Source))
	return r.Refuses() && !r.IsOwn() && !isForContainers && !hostOnly().MatchString(r.Rest)
}

// bypassed returns the problem of a rule, which what names. It returns none if a direct rule refuses the same source.
func bypassed(c *firewalld.Config, what string, r firewalld.RichRule) []Problem {
	p := Problem{Kind: RuleDoesNotHold, Text: what + " of firewalld does not apply to published ports"}
	simple := simpleRule().FindStringSubmatch(r.Rest)
	if simple == nil || !r.Source.IsValid() {
		p.Text += `; to limit a port to some clients, publish it with "from="`
		return []Problem{p}
	}
	selection := "-s " + r.Source.String()
	if r.NotSource {
		selection = "! " + selection
	}
	forAllPorts := fmt.Sprintf("-o %s %s -m conntrack --ctstate NEW", plan.HostLink, selection)
	arguments := forAllPorts
	if simple[1] != "" {
		arguments += fmt.Sprintf(" -p %s --dport %s", simple[2], strings.ReplaceAll(simple[1], "-", ":"))
	}
	for _, d := range c.Direct {
		if have := strings.Join(d.Arguments, " "); d.Chain == "FORWARD" && (have == arguments+" -j DROP" || have == forAllPorts+" -j DROP") {
			return nil
		}
	}
	p.Fix = nowAndPermanently(fmt.Sprintf("--direct --add-rule %s filter FORWARD 0 %s -j DROP", firewalld.FamilyOf(r.Source), arguments))
	return []Problem{p}
}
