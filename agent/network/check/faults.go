package check

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/skep-project/skep/agent/network/diff"
	"github.com/skep-project/skep/agent/network/nftables"
	"github.com/skep-project/skep/agent/network/overlay"
	"github.com/skep-project/skep/agent/network/plan"
	"github.com/skep-project/skep/agent/network/state"
	"github.com/skep-project/skep/internal/containerip"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/phrase/hostfault"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
)

// maxSilence is the age of the last handshake after which a node does not answer: WireGuard repeats it
// after two minutes, and uses its keys for at most three.
const maxSilence = 3 * time.Minute

// PortHint is the next step if the packets between hosts cannot use their UDP port.
const PortHint = `if another program uses the port, choose another one for all hosts with "ctl swarm update --data-path-port PORT"`

// A fault is a reason why packets do not arrive.
type fault struct {
	text string // one sentence
	// The fault only concerns the packets to a node or to otherNodes, those of an address, or those that
	// a host forwards between its router and other machines. All zero: every packet.
	node    overlay.Number
	address netip.Addr
	outside bool
	// ipv6 is true if the fault only concerns packets over IPv6.
	ipv6 bool
}

// otherNodes stands for all nodes but this one.
const otherNodes = overlay.HostNumber

// faultsOf returns every difference between a plan and the kernel, in the order in which a packet
// meets them. s is the state of the plan.
func faultsOf(s *state.State, want plan.Objects, have Observation, now time.Time) []fault {
	if !have.HasRouter {
		return []fault{{text: "the router of this node is missing"}}
	}
	links, broken := linkFaults(s, want, have.Links)
	return slices.Concat(
		links, settingFaults(have.Settings), tableFaults("router", have.WantRouterTables, have.RouterTables),
		routeFaults(s, want, have.Objects, broken), ipv6Faults(routeFaults(s, have.WantIPv6, have.IPv6, broken)), addressFaults(s), nodeFaults(s, want, have, now),
		tableFaults("host", have.WantHostTables, have.HostTables), aliasFaults(have.Unrouted), refusalFaults(have.Firewalls.Findings),
		connectionFaults("router", have.RouterConnections), connectionFaults("host", have.HostConnections),
	)
}

// ipv6Faults returns the faults as those of IPv6.
func ipv6Faults(faults []fault) []fault {
	for i, f := range faults {
		f.text, f.address, f.ipv6 = "over IPv6: "+f.text, containerip.ToIPv4(f.address), true
		faults[i] = f
	}
	return faults
}

// linkFaults returns the links that are missing, off, or have another MTU. broken contains the names
// of the first two kinds, whose routes the kernel deletes.
func linkFaults(s *state.State, want plan.Objects, have map[string]int) (faults []fault, broken map[string]bool) {
	broken = map[string]bool{}
	check := func(name string, mtu int, f fault) {
		got, on := have[name]
		if broken[name] = !on; !on {
			f.text += " is missing or off: " + name
			faults = append(faults, f)
		} else if mtu != 0 && got != mtu {
			f.text += fmt.Sprintf(" has the MTU %d instead of %d: %s", got, mtu, name)
			faults = append(faults, f)
		}
	}
	for _, x := range slices.SortedFunc(maps.Keys(want.Containers), id.Compare) {
		c := want.Containers[x]
		check(c.Link, 0, fault{text: "the link between the router and " + taskName(s, x), address: c.Source})
	}
	check(plan.Uplink, 0, fault{text: "the router's link to the host", outside: true})
	check(plan.HostLink, 0, fault{text: "the host's link to the router", outside: true})
	if want.VXLAN != (plan.VXLAN{}) {
		check(overlay.VXLANLink, want.VXLAN.MTU, fault{text: "the link to the routers of other nodes", node: otherNodes})
	}
	if want.WireGuard.Node != 0 {
		check(overlay.WireGuardLink, want.WireGuard.MTU, fault{text: "the link that encrypts the packets to other nodes", node: otherNodes})
	}
	return faults, broken
}

func settingFaults(settings []Setting) (faults []fault) {
	for _, s := range settings {
		if s.Have != s.Want {
			faults = append(faults, fault{
				text: fmt.Sprintf("the setting /proc/sys/net/%s of the %s is %s instead of %s", s.Name, s.Where, s.Have, s.Want), outside: s.Where == "host",
				ipv6: strings.HasPrefix(s.Name, "ipv6/"),
			})
		}
	}
	return faults
}

func aliasFaults(unrouted []netip.Prefix) (faults []fault) {
	for _, p := range unrouted {
		text := fmt.Sprintf("the host's route to %s is missing, so floating addresses do not serve ports with mode=host", p)
		faults = append(faults, fault{text: text, outside: true, ipv6: p.Addr().Is6()})
	}
	return faults
}

// connectionFaults reports a full table of the router or the host. Connections end all the time, so 99 % count as full.
func connectionFaults(where string, c Connections) []fault {
	if c.Limit == 0 || c.Tracked < c.Limit-c.Limit/100 {
		return nil
	}
	const format = `the %s tracks %d of at most %d connections, so the kernel drops new ones: raise the limit with "sysctl -w net.netfilter.nf_conntrack_max=%d" on the host`
	return []fault{{text: fmt.Sprintf(format, where, c.Tracked, c.Limit, 2*c.Limit), outside: where == "host"}}
}

// tableFaults compares the firewall rules of the router or the host.
func tableFaults(where string, want, have nftables.Tables) (faults []fault) {
	for _, family := range slices.Sorted(maps.Keys(want)) {
		f := fault{outside: where == "host", ipv6: family == "ip6"}
		changed, added := diff.Maps(want[family], have[family])
		maps.Copy(changed, added)
		switch {
		case len(changed) == 0:
			continue
		case have[family] == nil:
			f.text = fmt.Sprintf("the firewall rules of the %s are missing: table %s skep", where, family)
		default:
			f.text = fmt.Sprintf("the firewall rules of the %s are not those of the daemon: %s of table %s skep", where,
				strings.Join(slices.Sorted(maps.Keys(changed)), ", "), family)
		}
		faults = append(faults, f)
	}
	return faults
}

// routeFaults compares the routes and what belongs to them. It omits those of broken links.
func routeFaults(s *state.State, want, have plan.Objects, broken map[string]bool) (faults []fault) {
	add := func(address netip.Addr, format string, args ...any) {
		faults = append(faults, fault{text: fmt.Sprintf(format, args...), address: address})
	}
	routes, unplanned := diff.Maps(want.Routes, have.Routes)
	for r, to := range routes {
		switch {
		case nodeOfRoute(r) != 0 || broken[to.Link]:
		case r.Destination.IsSingleIP():
			add(r.Destination.Addr(), "the router's route to %s is missing or wrong", nameOf(s, r.Destination.Addr()))
		default:
			add(netip.Addr{}, "the router's route to %s is missing or wrong", r)
		}
	}
	for r := range unplanned {
		add(netip.Addr{}, "the router has a route that the daemon did not make: %s", r)
	}
	rules, unplannedRules := diff.Maps(want.Rules, have.Rules)
	for r := range rules {
		if nodeOfRule(r) == 0 {
			add(netip.Addr{}, "a routing rule of the router is missing: %s", r)
		}
	}
	for r := range unplannedRules {
		add(netip.Addr{}, "the router has a routing rule that the daemon did not make: %s", r)
	}
	neighbours, _ := diff.Maps(want.Neighbours, have.Neighbours)
	for at := range neighbours {
		if at.Link != overlay.VXLANLink && !broken[at.Link] {
			add(at.Address, "the router does not know the hardware address of %s", nameOf(s, at.Address))
		}
	}
	if !broken[overlay.VXLANLink] {
		for n := range incompleteNodes(want, have) {
			faults = append(faults, fault{text: fmt.Sprintf("the router's routes to %s are incomplete", s.NodeName(n)), node: n})
		}
	}
	slices.SortFunc(faults, func(a, b fault) int { return cmp.Compare(a.text, b.text) })
	return faults
}

// incompleteNodes returns the nodes that lack an object which only packets to them need.
func incompleteNodes(want, have plan.Objects) map[overlay.Number]none {
	nodes := map[overlay.Number]none{}
	routes, _ := diff.Maps(want.Routes, have.Routes)
	for r := range routes {
		nodes[nodeOfRoute(r)] = none{}
	}
	rules, _ := diff.Maps(want.Rules, have.Rules)
	for r := range rules {
		nodes[nodeOfRule(r)] = none{}
	}
	neighbours, _ := diff.Maps(want.Neighbours, have.Neighbours)
	for at, to := range neighbours {
		if at.Link == overlay.VXLANLink {
			nodes[to.Number()] = none{}
		}
	}
	tunnels, _ := diff.Maps(want.Tunnels, have.Tunnels)
	for to := range tunnels {
		nodes[to.Number()] = none{}
	}
	delete(nodes, 0)
	return nodes
}

// nodeOfRoute returns the node to which the route leads answers, 0 for other routes.
func nodeOfRoute(r plan.RouteKey) overlay.Number {
	if first := overlay.Number(1).Table(); r.Table < first || r.Table >= overlay.HostNumber.Table() {
		return 0
	}
	return overlay.Number(r.Table - overlay.Number(0).Table())
}

// nodeOfRule returns the node whose routing table the rule selects, 0 for other rules.
func nodeOfRule(r plan.Rule) overlay.Number { return nodeOfRoute(plan.RouteKey{Table: r.Table}) }

// addressFaults returns the nodes to which hosts can send no packets without encryption.
func addressFaults(s *state.State) (faults []fault) {
	for _, n := range slices.Sorted(maps.Keys(s.WithoutIPv4)) {
		faults = append(faults, fault{text: addressFault(s, n), node: n})
	}
	return faults
}

// addressFault returns why this node has no address for the packets to a node.
func addressFault(s *state.State, n overlay.Number) string {
	if _, has := s.WithoutIPv4[n]; has {
		return s.NodeName(n) + " has no IPv4 address, and hosts exchange unencrypted packets only over IPv4"
	}
	return "the managers do not know the address of " + s.NodeName(n)
}

// nodeFaults returns why packets do not reach other nodes.
func nodeFaults(s *state.State, want plan.Objects, have Observation, now time.Time) (faults []fault) {
	switch {
	case len(s.Peers) == 0:
		return nil
	case want.VXLAN == (plan.VXLAN{}):
		return []fault{{text: "this host sends no packets to other nodes: it has no route to them, or its daemon cannot encrypt in FIPS 140-3 mode", node: otherNodes}}
	case !s.Encrypted:
		return nil
	case have.PortTaken:
		return []fault{{text: fmt.Sprintf("the process that encrypts the packets to other nodes does not run, and UDP port %d is in use: %s", s.Port, PortHint), node: otherNodes}}
	case have.Encryption == localv1.LinkEncryption_LINK_ENCRYPTION_PROCESS && have.Handshakes == nil:
		return []fault{{text: "the process that encrypts the packets to other nodes does not run", node: otherNodes}}
	}
	for _, n := range slices.Sorted(maps.Keys(s.Peers)) {
		at, text := have.Handshakes[s.Keys[n]], ""
		switch silence := now.Sub(at).Round(time.Second); {
		case !want.Connects(n):
			text = "has no WireGuard key of its own: update its daemon, or give it its own state directory"
		case have.Handshakes == nil: // the link is missing
		case at.IsZero():
			text = fmt.Sprintf("%s yet: its UDP port %d may be blocked", hostfault.NotAnswered, s.Port)
		case silence > maxSilence:
			text = fmt.Sprintf("%s for %s: its UDP port %d may be blocked", hostfault.NotAnswered, silence, s.Port)
		}
		if text != "" {
			faults = append(faults, fault{text: s.NodeName(n) + " " + text, node: n})
		}
	}
	return faults
}

// taskName returns "service.slot", or "service on dev03" for a task without a slot.
func taskName(s *state.State, x id.ID) string {
	t := s.Tasks.Get(x)
	name := cmp.Or(s.Services.Get(t.Service).Name, "task "+x.String())
	switch {
	case s.Services.Get(t.Service).Name == "":
		return name
	case t.Slot == 0:
		return name + " on " + cmp.Or(s.NodeNames[uint32(t.Node)], fmt.Sprintf("node %d", t.Node))
	}
	return fmt.Sprintf("%s.%d", name, t.Slot)
}

// nameOf returns the task with an address, and its IPv4 address.
func nameOf(s *state.State, a netip.Addr) string {
	a = containerip.ToIPv4(a)
	for x, t := range s.Tasks.All() {
		if slices.Contains(t.Addresses(), a) {
			return fmt.Sprintf("%s (%s)", taskName(s, x), a)
		}
	}
	return a.String()
}

// silenceFaults describes the silent nodes, except those that have a fault already.
func silenceFaults(s *state.State, silent map[overlay.Number]overlay.Outage, have []fault, now time.Time) (faults []fault) {
	for _, n := range slices.Sorted(maps.Keys(silent)) {
		if !slices.ContainsFunc(have, func(f fault) bool { return f.node == n || f.node == otherNodes }) {
			text := fmt.Sprintf("%s %s for %s: new connections to services avoid it", s.NodeName(n), hostfault.NotAnswered, now.Sub(silent[n].Since).Round(time.Second))
			faults = append(faults, fault{text: text, node: n})
		}
	}
	return faults
}
