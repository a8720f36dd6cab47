package network

import (
	"crypto/sha256"
	_ "embed" // for the rules
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
)

var (
	//go:embed router.nft
	routerRules string
	//go:embed host.nft
	hostRules string
)

// A ruleset is the content of the nftables table skep for a family of addresses in one network
// namespace.
type ruleset struct {
	family string // "ip" or "ip6"
	// rules declares the sets, maps and chains, in nft's syntax. Empty: there is no table.
	rules string
	// balancers contains the names of the chains that choose a backend, see balancer.
	balancers map[string]none
	// elements contains the elements of sets, with an empty value, and of maps.
	elements map[element]string
}

// An element is a key of a set or map, in nft's syntax.
type element struct{ set, key string }

func newRuleset(rules string) ruleset {
	return ruleset{"ip", rules, map[string]none{}, map[element]string{}}
}

// jump is the beginning of the value of an element that leads to a balancer. The name of the balancer follows.
const jump = "jump "

// The kinds of balancers. Each one is the first letter of the chain's name.
const (
	addressBalancer = "b" // for virtual addresses
	portBalancer    = "p" // for published ports
)

// balancer returns the name of the chain of a kind that chooses one of n backends.
func (r ruleset) balancer(kind string, n int) string {
	name := kind + strconv.Itoa(n)
	r.balancers[name] = none{}
	return name
}

// balancerRule returns the rule of a balancer.
func (r ruleset) balancerRule(name string) string {
	if n, is := strings.CutPrefix(name, portBalancer); is {
		return fmt.Sprintf("dnat %s to meta l4proto . th dport . numgen random mod %s map @port_backends", r.family, n)
	}
	return fmt.Sprintf("dnat to %s daddr . numgen random mod %s map @backends", r.family, strings.TrimPrefix(name, addressBalancer))
}

// preparedBalancers is the number of successive balancers for ports that a ruleset has together.
const preparedBalancers = 16

// balancerGroup names the balancers that a ruleset has together with the given one, see prepareBalancers.
func balancerGroup(name string) string {
	text, is := strings.CutPrefix(name, portBalancer)
	if n, err := strconv.Atoi(text); is && err == nil {
		return fmt.Sprint(portBalancer, " group ", n/preparedBalancers)
	}
	return name
}

// prepareBalancers adds balancers for ports that have a few backends more or less. nft 1.0.6 cannot add
// one to an existing table, so each new one makes it load the whole table again.
func (r ruleset) prepareBalancers() {
	groups := map[int]none{0: {}}
	for name := range r.balancers {
		if text, is := strings.CutPrefix(name, portBalancer); is {
			n, _ := strconv.Atoi(text) // balancer has made the name
			groups[n/preparedBalancers] = none{}
		}
	}
	for group := range groups {
		for i := range preparedBalancers {
			if n := group*preparedBalancers + i; n > 0 {
				r.balancer(portBalancer, n)
			}
		}
	}
}

// version names a chain without rules. A table that has this chain was made from r.rules.
func (r ruleset) version() string {
	sum := sha256.Sum256([]byte(r.rules))
	return fmt.Sprintf("version_%x", sum[:6])
}

// change returns the nft commands that turn the table from r into next, or "" if they are equal.
func (r ruleset) change(next ruleset) string {
	if r.rules != next.rules {
		return next.create()
	}
	return r.update(next)
}

// update returns the nft commands that turn the table from r into next, or "" if they are
// equal. Both must have the same rules.
func (r ruleset) update(next ruleset) string {
	changed, removed := diff(next.elements, r.elements)
	created, deleted := diff(next.balancers, r.balancers)
	var b strings.Builder
	r.addBalancers(&b, created)
	old := map[element]string{} // without values
	for e := range removed {
		old[e] = ""
	}
	for e := range changed {
		if _, had := r.elements[e]; had { // nft does not replace values
			old[e] = ""
		}
	}
	r.editElements(&b, "delete", old)
	r.editElements(&b, "add", changed)
	for _, name := range slices.Sorted(maps.Keys(deleted)) {
		fmt.Fprintf(&b, "delete chain %s skep %s\n", r.family, name)
	}
	return b.String()
}

// replace returns the nft commands that give a table its rules and elements again. They fail if
// the table was made from other rules.
func (r ruleset) replace() string {
	if r.rules == "" {
		return deleteTable(r.family)
	}
	var b strings.Builder
	fmt.Fprintf(&b, "flush chain %s skep %s\nflush table %[1]s skep\n%[3]s\n", r.family, r.version(), r.rules)
	for line := range strings.Lines(r.rules) {
		if f := strings.Fields(line); len(f) > 1 && (f[0] == "set" || f[0] == "map") {
			fmt.Fprintf(&b, "flush %s %s skep %s\n", f[0], r.family, f[1])
		}
	}
	r.addBalancers(&b, r.balancers)
	r.editElements(&b, "add", r.elements)
	return b.String()
}

// create returns the nft commands that create the table, in place of one with other rules. The
// host or router can lose packets for a moment.
func (r ruleset) create() string {
	if r.rules == "" {
		return deleteTable(r.family)
	}
	var b strings.Builder
	fmt.Fprintf(&b, "%s%s\nadd chain %s skep %s\n", deleteTable(r.family), r.rules, r.family, r.version())
	r.addBalancers(&b, r.balancers)
	r.editElements(&b, "add", r.elements)
	return b.String()
}

// deleteTable returns commands that also succeed if there is no table.
func deleteTable(family string) string {
	return fmt.Sprintf("add table %s skep\ndelete table %[1]s skep\n", family)
}

func (r ruleset) addBalancers(b *strings.Builder, balancers map[string]none) {
	for _, name := range slices.Sorted(maps.Keys(balancers)) {
		fmt.Fprintf(b, "add chain %s skep %s\nflush chain %[1]s skep %[2]s\n", r.family, name)
		fmt.Fprintf(b, "add rule %s skep %s %s\n", r.family, name, r.balancerRule(name))
	}
}

func (r ruleset) editElements(b *strings.Builder, command string, all map[element]string) {
	bySet := map[string][]string{}
	for e, value := range all {
		text := e.key
		if value != "" {
			text += " : " + value
		}
		bySet[e.set] = append(bySet[e.set], text)
	}
	for _, set := range slices.Sorted(maps.Keys(bySet)) {
		slices.Sort(bySet[set])
		fmt.Fprintf(b, "%s element %s skep %s { %s }\n", command, r.family, set, strings.Join(bySet[set], ", "))
	}
}

// counterNames returns the names of the counters of packets that the router's rules drop or refuse.
func counterNames() (names []string) {
	for line := range strings.Lines(routerRules) {
		if f := strings.Fields(line); len(f) > 1 && f[0] == "counter" {
			names = append(names, f[1])
		}
	}
	return names
}
