package foreign

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/skep-project/skep/agent/network/netns"
	"github.com/skep-project/skep/agent/network/networktest"
	"github.com/skep-project/skep/agent/network/nftables"
	"github.com/skep-project/skep/internal/testenv"
)

var testException = Exception{Link: "skep0", Comment: "skep"}

// The firewalls of these tests are written as "iptables -S" prints them, with "; " between the lines. SKEP stands for the two rules
// of the exception in a chain, and BAD for the condition of a blocked client.

// expand returns the lines of a firewall.
func expand(firewall string) (lines []string) {
	for line := range strings.SplitSeq(strings.ReplaceAll(firewall, "BAD", "-s 192.0.2.1/32"), "; ") {
		if chain, isOwn := strings.CutSuffix(line, " SKEP"); isOwn {
			lines = append(lines, chain+" -i skep0 -m comment --comment skep -j ACCEPT", chain+" -o skep0 -m comment --comment skep -j ACCEPT")
		} else {
			lines = append(lines, line)
		}
	}
	return lines
}

const (
	ufwChains = "-P FORWARD DROP; -N before; -N log; -N refuse; -N track; -N user; -A FORWARD -j before; "
	ufwRest   = "-A FORWARD -j log; -A FORWARD -j refuse; -A FORWARD -j track; -A before -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT; -A before -j user; " +
		`-A log -m limit --limit 3/min --limit-burst 10 -j LOG --log-prefix "[UFW BLOCK] "; `
	reject  = "-j REJECT --reject-with icmp-port-unreachable"
	answers = "-A FORWARD -p tcp -j REJECT --reject-with tcp-reset; -A FORWARD -p udp " + reject
)

// placements contains firewalls with the rules of the exception where they belong.
var placements = []struct {
	name, firewall string
	// problems contains what is still wrong then.
	problems []Problem
}{
	{name: "a firewall that accepts needs no rules", firewall: "-P FORWARD ACCEPT; -A FORWARD BAD -j DROP"},
	{name: "a rule that accepts all needs none", firewall: "-P FORWARD DROP; -A FORWARD BAD -j DROP; -A FORWARD -j ACCEPT"},
	{name: "a policy", firewall: "-P FORWARD DROP; -A FORWARD SKEP"},
	{name: "a policy after a blocked client", firewall: "-P FORWARD DROP; -A FORWARD BAD -j DROP; -A FORWARD SKEP"},
	{name: "a blocked link", firewall: "-P FORWARD DROP; -A FORWARD ! -i eth1 " + reject + "; -A FORWARD SKEP"},
	{name: "a blocked protocol", firewall: "-P FORWARD DROP; -A FORWARD -p udp " + reject + "; -A FORWARD SKEP"},
	{name: "a limited drop", firewall: "-P FORWARD DROP; -A FORWARD -m limit --limit 5/sec -j DROP; -A FORWARD SKEP"},
	{name: "a last rule", firewall: "-P FORWARD ACCEPT; -A FORWARD BAD -j DROP; -A FORWARD SKEP; -A FORWARD " + reject},
	{name: "a last rule and a policy", firewall: "-P FORWARD DROP; -A FORWARD BAD -j DROP; -A FORWARD SKEP; -A FORWARD -j DROP"},
	{name: "a last rule with a comment", firewall: `-P FORWARD ACCEPT; -A FORWARD SKEP; -A FORWARD -m comment --comment "999 drop \"all\" -s x" -j DROP`},
	{name: "a last rule twice", firewall: "-P FORWARD ACCEPT; -A FORWARD SKEP; -A FORWARD -j DROP; -A FORWARD -j DROP"},
	{name: "a log of refused packets", firewall: "-P FORWARD DROP; -A FORWARD BAD -j LOG; -A FORWARD SKEP; -A FORWARD -j LOG; -A FORWARD " + reject},
	{name: "a log of all packets", firewall: "-P FORWARD DROP; -A FORWARD -j LOG; -A FORWARD BAD -j DROP; -A FORWARD SKEP"},
	{name: "an answer for each protocol", firewall: "-P FORWARD ACCEPT; -A FORWARD SKEP; -A FORWARD -p tcp -j REJECT --reject-with tcp-reset; -A FORWARD " + reject},
	{name: "an answer for each protocol before a last drop", firewall: "-P FORWARD ACCEPT; -A FORWARD BAD -j DROP; -A FORWARD SKEP; " + answers + "; -A FORWARD -j DROP"},
	{name: "an answer for one protocol before a last drop", firewall: "-P FORWARD ACCEPT; -A FORWARD SKEP; -A FORWARD -p udp " + reject + "; -A FORWARD -j DROP"},
	{name: "an answer for each protocol before the policy", firewall: "-P FORWARD DROP; -A FORWARD BAD -j DROP; -A FORWARD SKEP; " + answers},
	{name: "a protocol that ufw blocks", firewall: "-P FORWARD DROP; -N ufw-user-forward; -A FORWARD -j ufw-user-forward; -A FORWARD SKEP; -A FORWARD " + reject +
		"; -A ufw-user-forward -p tcp -j REJECT --reject-with tcp-reset"},
	{name: "a rule of the operator with the same comment", firewall: "-P FORWARD DROP; -A FORWARD BAD -m comment --comment skep -j DROP; -A FORWARD SKEP"},
	{name: "a rule of the operator for the link", firewall: "-P FORWARD DROP; -A FORWARD -i skep0 -m comment --comment mine -j ACCEPT; -A FORWARD BAD -j DROP; -A FORWARD SKEP"},
	{name: "Docker", firewall: "-P FORWARD DROP; -N DOCKER-USER; -A FORWARD -j DOCKER-USER; -A FORWARD -i docker0 -j ACCEPT; -A FORWARD SKEP; " +
		"-A DOCKER-USER BAD -j DROP; -A DOCKER-USER -j RETURN"},
	{name: "DOCKER-USER before its first rule", firewall: "-P FORWARD DROP; -N DOCKER-USER; -A FORWARD -j DOCKER-USER; -A FORWARD SKEP"},
	{name: "a last rule in DOCKER-USER", firewall: "-P FORWARD DROP; -N DOCKER-USER; -A FORWARD -j DOCKER-USER; -A FORWARD SKEP; " +
		"-A DOCKER-USER -s 10.0.0.0/8 -j ACCEPT; -A DOCKER-USER -j DROP"},
	{name: "an allow list", firewall: "-P FORWARD DROP; -N allowed; -A FORWARD -j allowed; -A FORWARD SKEP; -A allowed -s 10.0.0.0/8 -j RETURN; -A allowed -j DROP"},
	{name: "ufw default deny routed", firewall: ufwChains + "-A FORWARD SKEP; " + ufwRest + "-A user BAD -j DROP"},
	{name: "ufw default reject routed", firewall: ufwChains + "-A FORWARD SKEP; " + ufwRest + "-A refuse " + reject + "; -A user BAD -j DROP"},
	{name: "all rules in a subchain", firewall: "-P FORWARD ACCEPT; -N own; -A FORWARD -j own; -A own BAD -j DROP; -A own SKEP; -A own -j DROP"},
	{name: "a goto, after which the policy decides", firewall: "-P FORWARD DROP; -N own; -A FORWARD -g own; -A own BAD -j DROP; -A own SKEP"},
	{name: "a return, after which the policy decides", firewall: "-P FORWARD DROP; -A FORWARD BAD -j DROP; -A FORWARD SKEP; -A FORWARD -j RETURN"},
	{name: "one chain logs and drops for blocked clients and for the rest", firewall: "-P FORWARD ACCEPT; -N logdrop; -A FORWARD BAD -j logdrop; -A FORWARD SKEP; " +
		"-A FORWARD -j logdrop; -A logdrop -j LOG; -A logdrop -j DROP"},
	{name: "a chain for input too", firewall: "-P FORWARD ACCEPT; -N both; -A INPUT -j both; -A FORWARD BAD -j DROP; -A FORWARD SKEP; -A FORWARD -j both; " +
		"-A both -i lo -j ACCEPT; -A both -j DROP"},
	{name: "a chain for input too, with a blocked client", problems: []Problem{NoSafePlace},
		firewall: "-P FORWARD ACCEPT; -N both; -A INPUT -j both; -A FORWARD -j both; -A both BAD -j DROP; -A both -i lo -j ACCEPT; -A both -j DROP"},
	{name: "a chain for input too that chooses how to refuse, as in Shorewall", firewall: "-P FORWARD DROP; -N refuse; -A INPUT -g refuse; -A FORWARD BAD -g refuse; " +
		"-A FORWARD SKEP; -A FORWARD -j LOG; -A FORWARD -g refuse; -A refuse -s 224.0.0.0/4 -j DROP; -A refuse -p igmp -j DROP; -A refuse " + reject},
	{name: "a limited number of answers", firewall: "-P FORWARD DROP; -A FORWARD SKEP; -A FORWARD -m limit --limit 5/sec " + reject},
	{name: "a blocked client after the last rule", problems: []Problem{RuleAfterCatchAll},
		firewall: "-P FORWARD ACCEPT; -A FORWARD SKEP; -A FORWARD -j DROP; -A FORWARD BAD -j DROP"},
}

func isOwnLine(line string) bool { return strings.Contains(line, "skep0 -m comment --comment skep ") }

// beginnings returns what a host can have before the exception acts: no rules of the exception, or its rules at the top, where
// version 0.3 has put them. A saved rule set brings those back.
func beginnings(firewall string) map[string][]string {
	without := slices.DeleteFunc(expand(firewall), isOwnLine)
	first := slices.IndexFunc(without, func(line string) bool { return strings.HasPrefix(line, "-A ") })
	if first < 0 {
		first = len(without)
	}
	return map[string][]string{"without rules": without, "with rules at the top": slices.Insert(slices.Clone(without), first, expand("-A FORWARD SKEP")...)}
}

// parseFirewall returns the table that has the lines.
func parseFirewall(lines []string) *foreignTable {
	return legacyFirewalls[0].parse("-P INPUT ACCEPT\n"+strings.Join(lines, "\n")+"\n", testException)
}

// apply makes an edit in the model, as the kernel would.
func apply(c edit) {
	for _, chain := range c.clear {
		chain.own = nil
	}
	for _, at := range c.insert {
		at.chain.own = append(at.chain.own, ownRule{foreignRule{own: fromLink}, at.index}, ownRule{foreignRule{own: toLink}, at.index})
	}
}

// ownPlaces describes where a table has rules of the exception.
func ownPlaces(t *foreignTable) (places []string) {
	for _, c := range t.chains {
		for _, r := range c.own {
			places = append(places, fmt.Sprintf("%s before rule %d", c.Name, r.before+1))
		}
	}
	return places
}

func problemsOf(findings []Finding) (problems []Problem) {
	for _, f := range findings {
		problems = append(problems, f.Problem)
	}
	return problems
}

func TestTheRulesForContainersComeAfterSpecificRulesAndBeforeTheDefault(t *testing.T) {
	t.Parallel()
	for _, tt := range placements {
		for beginning, lines := range beginnings(tt.firewall) {
			table := parseFirewall(lines)
			apply(table.correction())
			if got, want := ownPlaces(table), ownPlaces(parseFirewall(expand(tt.firewall))); !slices.Equal(got, want) {
				t.Errorf("%s, %s: the rules are at %q; want %q", tt.name, beginning, got, want)
			}
			if plan := table.plan(); len(plan.clear)+len(plan.insert) > 0 || !slices.Equal(problemsOf(plan.findings), tt.problems) {
				t.Errorf("%s, %s: the next plan is %+v; want no change and the problems %v", tt.name, beginning, plan, tt.problems)
			}
		}
	}
}

func TestRulesThatAreInAGoodPlaceStay(t *testing.T) {
	t.Parallel()
	for name, firewall := range map[string]string{
		"another program also wants to be last": "-P FORWARD DROP; -A FORWARD SKEP; -A FORWARD -i lab0 -j ACCEPT",
		"ufw is reloading":                      "-P FORWARD ACCEPT; -N log; -A FORWARD SKEP; -A FORWARD -j log",
	} {
		if c := parseFirewall(expand(firewall)).correction(); len(c.clear)+len(c.insert) > 0 {
			t.Errorf("%s: the change is %+v; want none", name, c)
		}
	}
}

// A packet is simulated. It matches the rules without a condition, and those in matches.
type packet struct {
	hasLink bool
	matches map[*foreignRule]bool
}

// decide returns the rule that accepts or refuses a packet in a chain, or nil. specific is true if that rule, or a rule that has
// led to its chain, has a condition. Conditions do not count inside a shared chain that accepts nothing.
func (p packet) decide(t *foreignTable, c *foreignChain) (decided *foreignRule, specific bool) {
	for i := 0; ; i++ {
		if p.hasLink && slices.ContainsFunc(c.own, func(r ownRule) bool { return r.before == i }) {
			return &foreignRule{verdict: verdictAccept, own: fromLink}, false
		}
		if i == len(c.rules) {
			return nil, false
		}
		r := &c.rules[i]
		switch {
		case r.scope != allPackets && !p.matches[r], r.verdict == verdictNone:
		case r.verdict == verdictReturn:
			return nil, false
		case r.verdict == verdictJump, r.verdict == verdictGoto:
			target := t.byName[r.target]
			if decided, specific = p.decide(t, target); decided != nil || r.verdict == verdictGoto {
				last, _ := packet{}.decide(t, target)
				onlyRefuses := target.references > 1 && last != nil && last.refuses() && !t.mayAccept(target.rules...)
				return decided, specific && !onlyRefuses || r.scope != allPackets
			}
		default:
			return r, r.scope != allPackets
		}
	}
}

// randomFirewall returns a firewall with up to three subchains.
func randomFirewall(random *rand.Rand) (lines []string) {
	chains := []string{"INPUT", "FORWARD", "a", "b", "c"}
	lines = []string{"-P FORWARD " + []string{"ACCEPT", "DROP"}[random.IntN(2)], "-N a", "-N b", "-N c"}
	for i, chain := range chains {
		targets := []string{"-j ACCEPT", "-j DROP", "-j DROP", "-j LOG", "-j RETURN"}
		for _, later := range chains[max(i+1, 2):] {
			targets = append(targets, "-j "+later, "-j "+later, "-g "+later)
		}
		for range random.IntN(5) {
			lines = append(lines, "-A "+chain+[]string{" ", " -s 192.0.2.1/32 "}[random.IntN(2)]+targets[random.IntN(len(targets))])
		}
		if chain != "INPUT" && random.IntN(4) == 0 {
			lines = slices.Insert(lines, 4+random.IntN(len(lines)-3), expand("-A "+chain+" SKEP")...)
		}
	}
	return lines
}

// TestNoFirewallIsWeakened compares random firewalls with and without the exception, for random packets.
func TestNoFirewallIsWeakened(t *testing.T) {
	t.Parallel()
	for seed := range uint64(5000) {
		random := rand.New(rand.NewPCG(seed, 0))
		lines := randomFirewall(random)
		table := parseFirewall(lines)
		apply(table.correction())
		fail := func(format string, arguments ...any) {
			t.Helper()
			t.Fatalf("seed %d: %s, with rules at %q in\n%s", seed, fmt.Sprintf(format, arguments...), ownPlaces(table), strings.Join(lines, "\n"))
		}
		plan := table.plan()
		if len(plan.clear)+len(plan.insert) > 0 {
			fail("the rules move again")
		}
		forward, input := table.byName["FORWARD"], table.byName["INPUT"]
		passed, _ := packet{hasLink: true}.decide(table, forward)
		isRefused := passed == nil && forward.policyDrop || passed != nil && passed.refuses()
		if isRefused && len(plan.filtering) == 0 && !slices.Contains(problemsOf(plan.findings), NoSafePlace) {
			fail("containers do not pass, and the report does not say why")
		}
		for range 20 {
			matches := map[*foreignRule]bool{}
			for _, c := range table.chains {
				for i := range c.rules {
					matches[&c.rules[i]] = random.IntN(3) == 0
				}
			}
			without, with := packet{false, matches}, packet{true, matches}
			if r, _ := with.decide(table, input); r != nil && r.own != notOwn {
				fail("the exception accepts packets to the host")
			}
			before, specific := without.decide(table, forward)
			if after, _ := with.decide(table, forward); before != nil && before.refuses() && specific && after != before {
				fail("the exception skips a specific rule")
			}
		}
	}
}

// run executes a program in a namespace, and returns its output.
func run(t *testing.T, in *netns.Namespace, input string, command ...string) string {
	t.Helper()
	var out []byte
	err := in.Do(func() (err error) {
		cmd := exec.CommandContext(t.Context(), command[0], command[1:]...)
		cmd.Stdin = strings.NewReader(input)
		out, err = cmd.CombinedOutput()
		return err
	})
	if err != nil {
		t.Fatalf("%s: %v: %s\n%s", command, err, out, input)
	}
	return string(out)
}

// TestIptablesShowsTheRulesInTheirPlace also shows that iptables-nft still understands its table.
func TestIptablesShowsTheRulesInTheirPlace(t *testing.T) {
	for _, program := range []string{"iptables-nft", "iptables-legacy"} {
		t.Run(program, func(t *testing.T) {
			testenv.Need(t, testenv.Root, "nft", testenv.Requirement(program))
			host := networktest.NewNamespace(t)
			expect := func(when string, want []string) {
				t.Helper()
				got := slices.DeleteFunc(strings.Split(strings.TrimSpace(run(t, host, "", program, "-S")), "\n"), func(line string) bool {
					return line == "-P INPUT ACCEPT" || line == "-P OUTPUT ACCEPT"
				})
				if !slices.Equal(got, want) {
					t.Errorf("%s: the rules are\n%s\nwant\n%s", when, strings.Join(got, "\n"), strings.Join(want, "\n"))
				}
			}
			for _, tt := range placements {
				all := beginnings(tt.firewall)
				for _, beginning := range slices.Sorted(maps.Keys(all)) {
					run(t, host, "*filter\n"+strings.Join(all[beginning], "\n")+"\nCOMMIT\n", program+"-restore")
					var report Report
					must(t, host.Do(func() (err error) {
						if err = testException.Add(t.Context()); err == nil {
							report, err = testException.Inspect(t.Context())
						}
						return err
					}))
					expect(tt.name+", "+beginning, expand(tt.firewall))
					if got := problemsOf(report.Findings); !slices.Equal(got, tt.problems) {
						t.Errorf("%s, %s: the problems are %v; want %v", tt.name, beginning, got, tt.problems)
					}
				}
				must(t, host.Do(func() error { return testException.Remove(t.Context()) }))
				expect(tt.name+", after the removal", all["without rules"])
			}
		})
	}
}

// TestNftShowsTheRulesInTheirPlace has the rules that only nftables knows.
func TestNftShowsTheRulesInTheirPlace(t *testing.T) {
	networktest.NeedKernel(t)
	host := networktest.NewNamespace(t)
	const (
		forward = "chain forward { type filter hook forward priority filter; "
		own     = `iifname "skep0" counter accept comment "skep"; oifname "skep0" counter accept comment "skep"; `
	)
	list := func() string { return run(t, host, "", "nft", "--stateless", "list", "ruleset") }
	load := func(table string) { run(t, host, "flush ruleset\ntable inet filter { "+table+"; }", "nft", "-f", "-") }
	for name, table := range map[string]string{
		"a set of blocked clients":  "set blocked { type ipv4_addr; }; " + forward + "policy drop; ip saddr @blocked drop; SKEP }",
		"a verdict map":             forward + "policy drop; ct state vmap { established : accept, invalid : drop }; SKEP }",
		"a limit on the rate":       forward + "policy drop; limit rate over 10 mbytes/second drop; SKEP }",
		"answers above a rate":      forward + "policy drop; limit rate over 10/second reject; SKEP }",
		"answers up to a rate":      forward + "policy drop; SKEP limit rate 5/second reject; }",
		"a set of protocols":        forward + "SKEP meta l4proto { tcp, udp } reject; reject with icmpx type admin-prohibited; }",
		"answers before a drop":     forward + "SKEP meta l4proto tcp reject with tcp reset; meta l4proto udp reject; drop; }",
		"answers before the policy": forward + "policy drop; SKEP meta l4proto { tcp, udp } reject; }",
		"a blocked protocol":        forward + "policy drop; meta l4proto udp reject; SKEP }",
		"a named counter":           "counter refused { }; " + forward + "policy drop; SKEP counter name refused drop; }",
		"a blocked family":          forward + "meta nfproto ipv6 drop; SKEP counter log drop; }",
		"a mark for all packets":    forward + "policy drop; meta mark set 1; SKEP }",
		"a log of refused packets":  forward + `policy drop; ip saddr 192.0.2.1 drop; SKEP limit rate 5/second log prefix "refused"; counter; }`,
		"an answer in each family":  forward + "SKEP reject with icmp type host-prohibited; reject with icmpv6 type admin-prohibited; }",
		"a reset for TCP":           "chain refuse { reject with tcp reset; reject; }; " + forward + "ip saddr 192.0.2.1 jump refuse; SKEP jump refuse; }",
		"all rules in a subchain":   "chain own { ip saddr 192.0.2.1 drop; SKEP drop; }; " + forward + "goto own; }",
		"a subchain that a map calls too": "chain both { tcp dport 22 accept; drop; }; map links { type ifname : verdict; elements = { \"eth1\" : jump both }; }; " +
			forward + "iifname vmap @links; SKEP jump both; }",
		"a chain without a name": forward + "policy drop; jump { ip saddr 192.0.2.1 drop; }; SKEP }",
		"a prefix of the link":   forward + `policy drop; iifname "skep0*" accept comment "skep"; ip saddr 192.0.2.1 drop; SKEP }`,
		"two chains at the hook": forward + "policy drop; ip saddr 192.0.2.1 drop; SKEP }; chain later { type filter hook forward priority 10; SKEP reject; }",
	} {
		load(strings.ReplaceAll(table, "SKEP ", own))
		want := list()
		load(strings.ReplaceAll(table, "SKEP ", ""))
		must(t, host.Do(func() error { return testException.Add(t.Context()) }))
		if got := list(); got != want {
			t.Errorf("%s: the rules are\n%s\nwant\n%s", name, got, want)
		}
	}
}

func TestAnEditDoesNotTouchATableThatWasLoadedAgainMeanwhile(t *testing.T) {
	networktest.NeedKernel(t)
	host := networktest.NewNamespace(t)
	load := func(rules string) {
		run(t, host, "flush ruleset\ntable inet filter { chain forward { type filter hook forward priority filter; policy drop; "+rules+"}; }", "nft", "-f", "-")
	}
	load(`iifname "skep0" counter accept comment "skep"; oifname "skep0" counter accept comment "skep"; ip saddr 192.0.2.1 drop; `)
	var (
		read   uint32
		tables []*foreignTable
	)
	must(t, host.Do(func() (err error) {
		if read, err = nftables.ReadGeneration(); err == nil {
			tables, err = testException.readNftables()
		}
		return err
	}))
	load("ip saddr 192.0.2.1 drop; ip saddr 192.0.2.2 drop; ip saddr 192.0.2.3 drop; ") // these rules get the same handles
	want := run(t, host, "", "nft", "list", "ruleset")
	err := host.Do(func() error { return testException.commitEdits(tables, (*foreignTable).correction, read) })
	if got := run(t, host, "", "nft", "list", "ruleset"); got != want || !errors.Is(err, nftables.ErrOtherContent) {
		t.Errorf("got %v and the rules\n%s\nwant a refusal and\n%s", err, got, want)
	}
}
