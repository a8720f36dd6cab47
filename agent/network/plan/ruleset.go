package plan

import (
	_ "embed" // for the rules
	"fmt"
	"maps"
	"strconv"
	"strings"

	"github.com/skep-project/skep/agent/network/diff"
)

var (
	//go:embed router.nft
	routerRules string
	//go:embed host.nft
	hostRules string
)

// A Ruleset is the content of the nftables table skep for a family of addresses in one network
// namespace.
type Ruleset struct {
	Family string // "ip" or "ip6"
	// Rules declares the sets, maps and chains, in nft's syntax. Empty: there is no table. It can be the text of several files,
	// each with a block that begins with the line "table FAMILY skep {" and ends with the line "}".
	Rules string
	// Balancers contains the names of the chains that choose a backend, see balancer.
	Balancers map[string]none
	// Elements contains the elements of sets, with an empty value, and of maps.
	Elements map[Element]string
}

// An Element is a key of a set or map, in nft's syntax.
type Element struct{ Set, Key string }

func newRuleset(rules string) Ruleset {
	return Ruleset{"ip", rules, map[string]none{}, map[Element]string{}}
}

// Jump is the beginning of the value of an element that leads to a balancer. The name of the balancer follows.
const Jump = "jump "

// The kinds of balancers. Each one is the first letter of the chain's name.
const (
	AddressBalancer = "b" // for virtual addresses
	PortBalancer    = "p" // for published ports
)

// balancer returns the name of the chain of a kind that chooses one of n backends.
func (r Ruleset) balancer(kind string, n int) string {
	name := kind + strconv.Itoa(n)
	r.Balancers[name] = none{}
	return name
}

// A Balancer is a chain that puts one of its slots into the mark of a packet, at random, and goes to the chain Next. That
// chain leads the connection to the backend in the slot.
type Balancer struct {
	Slots int
	Next  string
}

// BalancerNamed returns the balancer for a name in [Ruleset.Balancers].
func BalancerNamed(name string) Balancer {
	slots, _ := strconv.Atoi(name[1:]) // balancer has made the name
	if strings.HasPrefix(name, PortBalancer) {
		return Balancer{slots, "use_port_backend"}
	}
	return Balancer{slots, "use_backend"}
}

// preparedBalancers is the number of successive balancers for ports that a ruleset has together.
const preparedBalancers = 16

// balancerGroup names the balancers that a ruleset has together with the given one, see prepareBalancers.
func balancerGroup(name string) string {
	if strings.HasPrefix(name, PortBalancer) {
		return fmt.Sprint(PortBalancer, " group ", BalancerNamed(name).Slots/preparedBalancers)
	}
	return name
}

// prepareBalancers adds balancers for ports that have a few backends more or less. A packet that is in the rules
// during a change can see the new elements, but the kernel shows it a new chain without rules.
func (r Ruleset) prepareBalancers() {
	groups := map[int]none{0: {}}
	for name := range r.Balancers {
		if strings.HasPrefix(name, PortBalancer) {
			groups[BalancerNamed(name).Slots/preparedBalancers] = none{}
		}
	}
	for group := range groups {
		for i := range preparedBalancers {
			if n := group*preparedBalancers + i; n > 0 {
				r.balancer(PortBalancer, n)
			}
		}
	}
}

// CounterNames returns the names of the counters of packets that the router's rules drop or refuse.
func CounterNames() (names []string) {
	for line := range strings.Lines(routerRules) {
		if f := strings.Fields(line); len(f) > 1 && f[0] == "counter" {
			names = append(names, f[1])
		}
	}
	return names
}

// A TableChange contains the elements and balancers of a table that change.
type TableChange struct {
	Family           string // "ip" or "ip6"
	Removed, Added   map[Element]string
	Deleted, Created map[string]none // names of balancers
}

// Difference returns the change of r that replaces its part old by next. It deletes no balancer, because the next change of a
// service often needs it again. See [Ruleset.UnusedBalancers].
func (r Ruleset) Difference(old, next Ruleset) TableChange {
	c := TableChange{Family: r.Family}
	c.Added, c.Removed = diff.Maps(next.Elements, old.Elements)
	for e := range c.Added {
		if value, had := old.Elements[e]; had { // the kernel does not replace values
			c.Removed[e] = value
		}
	}
	c.Created, _ = diff.Maps(next.Balancers, r.Balancers)
	return c
}

// UnusedBalancers returns the balancers that a plan with the same elements does not have.
func (r Ruleset) UnusedBalancers() map[string]none {
	used := map[string]none{balancerGroup(PortBalancer + "1"): {}} // see prepareBalancers
	for _, value := range r.Elements {
		if name, jumps := strings.CutPrefix(value, Jump); jumps {
			used[balancerGroup(name)] = none{}
		}
	}
	all := maps.Clone(r.Balancers)
	maps.DeleteFunc(all, func(name string, _ none) bool { _, is := used[balancerGroup(name)]; return is })
	return all
}

// Apply makes a change in the maps of r, which copies of r share.
func (r Ruleset) Apply(c TableChange) {
	for e := range c.Removed {
		delete(r.Elements, e)
	}
	maps.Copy(r.Elements, c.Added)
	for name := range c.Deleted {
		delete(r.Balancers, name)
	}
	maps.Copy(r.Balancers, c.Created)
}

// addRouterOnly adds the elements for the links that forward packets only to the router.
func (r Ruleset) addRouterOnly(links []string) {
	for _, name := range links {
		name = strconv.Quote(name)
		r.Elements[Element{"router_only", name}] = ""
		r.Elements[Element{"bridged", name + " . " + name}] = ""
	}
}
