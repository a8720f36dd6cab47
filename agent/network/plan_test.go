package network

import (
	"maps"
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/skep-project/skep/internal/id"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func parse(t testing.TB, in *dispatchv1.NetworkState) *state {
	t.Helper()
	s, err := parseNextState(in, nil, false)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// testUnderlay is the way out of node 2 in these tests.
var testUnderlay = underlay{address: netip.MustParseAddr("10.99.0.12"), mtu: 1500}

// example returns the swarm in the documentation of the design: three nodes, the networks web and
// db, and the service api with three tasks.
func example() (s *swarm, api []*dispatchv1.NetworkTask) {
	s = newSwarm("10.99.0.11", "10.99.0.12", "10.99.0.13")
	web, db := s.network("web", "10.0.1.0/24"), s.network("db", "10.0.2.0/24")
	db.Internal = true
	v := s.service("api", web, "10.0.1.2")
	for node := range uint32(3) {
		api = append(api, s.task(node+1, v, web, netip.AddrFrom4([4]byte{10, 0, 1, byte(11 + node)}).String()))
	}
	return s, api
}

func TestPlanConnectsEachAddressToItsNode(t *testing.T) {
	s, api := example()
	mine := taskID(api[1])
	o := plan(parse(t, s.stateOf(2)), map[id.ID]bool{mine: true}, testUnderlay)
	prefix := netip.MustParsePrefix
	wantRoutes := map[routeKey]hop{
		{tableMain, anywhere, 0}:                 {uplink, hostAddress.Addr()},
		{66535, anywhere, 0}:                     {uplink, hostAddress.Addr()},
		{tableMain, prefix("10.0.1.11/32"), 0}:   {vxlanLink, netip.MustParseAddr("198.18.0.1")},
		{tableMain, prefix("10.0.1.12/32"), 0}:   {linkOf(mine), netip.Addr{}},
		{tableMain, prefix("10.0.1.13/32"), 0}:   {vxlanLink, netip.MustParseAddr("198.18.0.3")},
		{tableMain, prefix("10.0.1.0/24"), 9999}: {}, {tableMain, prefix("10.0.2.0/24"), 9999}: {},
		{tableMain, prefix("198.18.0.0/15"), 9999}: {},
		{1001, anywhere, 0}:                        {vxlanLink, netip.MustParseAddr("198.18.0.1")},
		{1003, anywhere, 0}:                        {vxlanLink, netip.MustParseAddr("198.18.0.3")},
	}
	if !maps.Equal(o.routes, wantRoutes) {
		t.Errorf("routes: %v\nwant %v", o.routes, wantRoutes)
	}
	if want := (vxlan{2, testUnderlay.address, 4789, 1450}); o.vxlan != want {
		t.Errorf("VXLAN: %+v; want %+v", o.vxlan, want)
	}
	wantElements := map[element]string{
		{"networks", "10.0.1.0/24"}: "", {"networks", "10.0.2.0/24"}: "", {"internal", "10.0.2.0/24"}: "",
		{"allowed", "10.0.1.0/24 . 10.0.1.0/24"}: "", {"allowed", "10.0.2.0/24 . 10.0.2.0/24"}: "",
		{"node_marks", "02:5e:00:00:00:01"}: "1", {"node_marks", "02:5e:00:00:00:03"}: "3",
		{"node_zones", "02:5e:00:00:00:01"}: "1", {"node_zones", "02:5e:00:00:00:03"}: "3",
		{"hairpin", "10.0.1.12 . 10.0.1.12"}: "",
		{"vips", "10.0.1.2"}:                 "jump b3",
		{"backends", "10.0.1.2 . 0"}:         "10.0.1.11",
		{"backends", "10.0.1.2 . 1"}:         "10.0.1.12",
		{"backends", "10.0.1.2 . 2"}:         "10.0.1.13",
	}
	if !maps.Equal(o.router.elements, wantElements) {
		t.Errorf("elements: %v\nwant %v", o.router.elements, wantElements)
	}
}

// The rules must refuse the addresses before a rule accepts a new connection. No test sends a packet
// there.
func TestRouterRefusesTheMetadataAddressesFirst(t *testing.T) {
	for _, test := range []struct{ rules, want string }{
		{routerRules, "ip saddr != @metadata_clients jump cloud_services"},
		{routerIPv6Rules, "ip6 daddr { fd00:ec2::254, fd00:ec2::23, fd20:ce::254, fd00:c1::a9fe:a9fe, fd00:a9fe:a9fe::1, fd00:42::42 } " +
			"ip6 saddr != @metadata_clients counter name metadata reject with icmpv6 admin-prohibited"},
	} {
		_, chain, _ := strings.Cut(test.rules, "chain forward {")
		chain, _, _ = strings.Cut(chain, "\n\t}")
		var rules []string
		for line := range strings.Lines(chain) {
			if line = strings.TrimSpace(line); line != "" && !strings.HasPrefix(line, "#") {
				rules = append(rules, line)
			}
		}
		want := []string{"type filter hook forward priority filter; policy drop;", "ct state established,related accept", test.want}
		if len(rules) < len(want) || !slices.Equal(rules[:len(want)], want) {
			t.Errorf("chain forward begins with %q; want %q", rules[:min(len(rules), len(want))], want)
		}
	}
}

func TestPlanLeadsPublishedPortsToReadyTasks(t *testing.T) {
	s, api := example()
	v := s.services[0]
	publish(v, tcp, 8080, 80)
	publish(v, udp, 53, 53)
	for _, x := range api {
		x.PublishedAddress = x.GetAttachments()[0].GetAddress()
	}
	api[0].HostPorts = []*modelv1.PublishedPort{{Published: 9090, Target: 90}} // of node 1 only
	api[1].HostPorts = []*modelv1.PublishedPort{{Published: 9091, Target: 90}}
	api[1].Ready, api[1].Stopping = false, true
	s.service("idle", s.networks[0], "").Ports = []*modelv1.PublishedPort{{Published: 81, Target: 80}}
	backends := map[element]string{
		{"ports", "tcp . 8080"}: "jump p2", {"port_backends", "tcp . 8080 . 0"}: "10.0.1.11 . 80", {"port_backends", "tcp . 8080 . 1"}: "10.0.1.13 . 80",
		{"ports", "udp . 53"}: "jump p2", {"port_backends", "udp . 53 . 0"}: "10.0.1.11 . 53", {"port_backends", "udp . 53 . 1"}: "10.0.1.13 . 53",
		{"published", "10.0.1.11 . tcp . 80"}: "", {"published", "10.0.1.12 . tcp . 80"}: "", {"published", "10.0.1.13 . tcp . 80"}: "",
		{"published", "10.0.1.11 . udp . 53"}: "", {"published", "10.0.1.12 . udp . 53"}: "", {"published", "10.0.1.13 . udp . 53"}: "",
	}
	check := func(node uint32, got, want map[element]string, sets ...string) {
		t.Helper()
		got = maps.Clone(got)
		maps.DeleteFunc(got, func(e element, _ string) bool { return !slices.Contains(sets, e.set) })
		if !maps.Equal(got, want) {
			t.Errorf("node %d: %v\nwant %v", node, got, want)
		}
	}
	hostPorts := map[element]string{{"ports", "tcp . 8080"}: "", {"ports", "udp . 53"}: "", {"ports", "tcp . 81"}: "", {"ports", "tcp . 9091"}: ""}

	o := plan(parse(t, s.stateOf(2)), map[id.ID]bool{taskID(api[1]): true}, testUnderlay)
	check(2, o.host.elements, hostPorts, "ports")
	check(2, o.router.elements, backends, "ports", "port_backends", "published")
	check(2, o.router.elements, map[element]string{{"draining", "10.0.1.12"}: "10.0.1.11"}, "draining")

	s.portsOnly = map[uint32]bool{4: true}
	o = plan(parse(t, s.stateOf(4)), nil, testUnderlay)
	delete(hostPorts, element{"ports", "tcp . 9091"})
	check(4, o.host.elements, hostPorts, "ports")
	check(4, o.router.elements, backends, "ports", "port_backends", "published")
	for i, x := range api {
		r := hostRoute(netip.AddrFrom4([4]byte(x.GetPublishedAddress())))
		if want := (hop{vxlanLink, number(i + 1).nextHop()}); o.routes[r] != want {
			t.Errorf("node 4: route %v leads to %v; want %v", r, o.routes[r], want)
		}
	}
}

// TestPortsLeadToTheAddressFromWhichATaskAnswers has a task whose first network is internal. The answers of a
// UDP server come from the address of its default route.
func TestPortsLeadToTheAddressFromWhichATaskAnswers(t *testing.T) {
	s, api := example()
	mine := api[1]
	mine.Attachments = append(attachments(s.networks[1], "10.0.2.12"), mine.GetAttachments()...)
	mine.HostPorts = []*modelv1.PublishedPort{{Published: 53, Target: 53, Protocol: udp}}
	o := plan(parse(t, s.stateOf(2)), map[id.ID]bool{taskID(mine): true}, testUnderlay)
	source := o.containers[taskID(mine)].source
	if got := o.router.elements[element{"port_backends", "udp . 53 . 0"}]; got != "10.0.1.12 . 53" || source.String() != "10.0.1.12" {
		t.Errorf("the port leads to %q, and the task answers from %s; want 10.0.1.12 for both", got, source)
	}
}

func TestOnlyBalancedConnectionsPassAStoppingTask(t *testing.T) {
	s, api := example()
	api[1].Ready, api[1].Stopping = false, true
	draining := func() string {
		o := plan(parse(t, s.stateOf(2)), map[id.ID]bool{taskID(api[1]): true}, testUnderlay)
		return o.router.elements[element{"draining", "10.0.1.12"}]
	}
	if got := draining(); got != "10.0.1.11" {
		t.Errorf("connections to a virtual address go to %q; want 10.0.1.11", got)
	}
	s.services[0].VirtualAddresses = nil // the clients choose the task themselves
	if got := draining(); got != "" {
		t.Errorf("connections to the task's own address go to %q", got)
	}
}

func TestSamplePlanHasElementsInEverySet(t *testing.T) {
	for _, r := range sampleTables() {
		for line := range strings.Lines(r.rules) {
			f := strings.Fields(line)
			if len(f) < 2 || f[0] != "set" && f[0] != "map" {
				continue
			}
			if !slices.ContainsFunc(slices.Collect(maps.Keys(r.elements)), func(e element) bool { return e.set == f[1] }) {
				t.Errorf("%s %s has no element", f[0], f[1])
			}
		}
	}
}

func TestNewConnectionsPassAContainerThatHasEnded(t *testing.T) {
	s, _ := example() // the managers do not know the end yet
	o := plan(parse(t, s.stateOf(2)), nil, testUnderlay)
	got := []string{o.router.elements[element{"vips", "10.0.1.2"}], o.router.elements[element{"draining", "10.0.1.12"}]}
	if want := []string{"jump b2", "10.0.1.11"}; !slices.Equal(got, want) {
		t.Errorf("the virtual address and the address of the container lead to %q; want %q", got, want)
	}
}

// drawState returns a random state of node 1. Few values make changes of the same object likely.
func drawState(t *rapid.T, ids []id.ID) *dispatchv1.NetworkState {
	s := newSwarm("10.99.0.11", "10.99.0.12", "10.99.0.13")
	for n := range uint32(3) {
		if n > 0 && rapid.IntRange(0, 3).Draw(t, "peer is absent") == 0 {
			delete(s.hosts, n+1)
		}
	}
	for i := range rapid.IntRange(1, 3).Draw(t, "networks") {
		n := s.network("n", netip.AddrFrom4([4]byte{10, 0, byte(i), 0}).String()+"/24")
		n.Id = ids[i].Bytes()
		n.Internal, n.Isolated, n.Ipv6 = rapid.Bool().Draw(t, "internal"), rapid.IntRange(0, 4).Draw(t, "isolated") == 0, rapid.Bool().Draw(t, "IPv6")
		v := s.service("s", n, "")
		v.Id = ids[10+i].Bytes()
		if rapid.IntRange(0, 3).Draw(t, "virtual") > 0 {
			v.VirtualAddresses = attachments(n, netip.AddrFrom4([4]byte{10, 0, byte(i), 2}).String())
		}
		if rapid.Bool().Draw(t, "published") {
			publish(v, tcp, uint32(8080+i), 80)
		}
		for j := range rapid.IntRange(0, 5).Draw(t, "tasks") {
			x := s.task(rapid.Uint32Range(1, 3).Draw(t, "node"), v, n, netip.AddrFrom4([4]byte{10, 0, byte(i), byte(10 + j)}).String())
			x.Task, x.Ready = ids[20+10*i+j].Bytes(), rapid.Bool().Draw(t, "ready")
			x.Stopping = !x.GetReady() && rapid.Bool().Draw(t, "stopping")
			if rapid.IntRange(0, 3).Draw(t, "host port") == 0 {
				x.HostPorts = []*modelv1.PublishedPort{{Published: uint32(8080 + j), Target: 80, Protocol: udp}}
			}
		}
	}
	return s.stateOf(1)
}

// change applies the differences to have in the way in which the kernel is changed.
func change[K, V comparable](want, have map[K]V) {
	set, removed := diff(want, have)
	maps.DeleteFunc(have, func(k K, _ V) bool { _, gone := removed[k]; return gone })
	maps.Copy(have, set)
}

func TestAnySequenceOfChangesEndsInTheSameObjectsAsAFreshPlan(t *testing.T) {
	ids := make([]id.ID, 60)
	for i := range ids {
		ids[i] = id.New()
	}
	rapid.Check(t, func(t *rapid.T) {
		var kernel, want objects
		table := emptyLike(sampleTables()[0])
		kernel = objects{
			routes: map[routeKey]hop{}, rules: map[rule]none{}, neighbours: map[neighbour]hardwareAddr{}, tunnels: map[hardwareAddr]netip.Addr{},
		}
		for range rapid.IntRange(1, 6).Draw(t, "changes") {
			s, err := parseNextState(drawState(t, ids), nil, false)
			if err != nil {
				t.Fatal(err)
			}
			attached := map[id.ID]bool{}
			for x := range s.tasks.all() {
				attached[x] = rapid.Bool().Draw(t, "attached")
			}
			want = (&applied{state: s, attached: attached, underlay: testUnderlay}).plan().ipv4
			change(want.routes, kernel.routes)
			change(want.rules, kernel.rules)
			change(want.neighbours, kernel.neighbours)
			change(want.tunnels, kernel.tunnels)
			commands := table.update(want.router)
			table = execute(t, table, commands)
		}
		for _, x := range [][2]any{
			{kernel.routes, want.routes}, {kernel.rules, want.rules}, {kernel.neighbours, want.neighbours}, {kernel.tunnels, want.tunnels},
			{table, want.router},
		} {
			if !reflect.DeepEqual(x[0], x[1]) {
				t.Fatalf("after the changes: %v\nwant %v", x[0], x[1])
			}
		}
	})
}

// execute is a model of nft for the commands of [ruleset.update]. It fails where nft does.
func execute(t *rapid.T, r ruleset, commands string) ruleset {
	next := ruleset{r.family, r.rules, maps.Clone(r.balancers), maps.Clone(r.elements)}
	for line := range strings.Lines(commands) {
		line = strings.TrimSpace(line)
		f := strings.Fields(line)
		switch command := strings.Join(f[:2], " "); command {
		case "add chain":
			next.balancers[f[4]] = none{}
		case "add rule":
			if rule := strings.Join(f[5:], " "); rule != r.balancerRule(f[4]) {
				t.Fatalf("%s: want the rule %s", line, r.balancerRule(f[4]))
			}
		case "delete chain":
			for e, value := range next.elements {
				if value == "jump "+f[4] {
					t.Fatalf("%s: %v uses it", line, e)
				}
			}
			delete(next.balancers, f[4])
		case "add element", "delete element":
			_, list, _ := strings.Cut(line, "{ ")
			for entry := range strings.SplitSeq(strings.TrimSuffix(list, " }"), ", ") {
				key, value, _ := strings.Cut(entry, " : ")
				e := element{f[4], key}
				if _, has := next.elements[e]; has != (command == "delete element") {
					t.Fatalf("%s: %v exists: %v", line, e, has)
				}
				chain, jumps := strings.CutPrefix(value, "jump ")
				if _, has := next.balancers[chain]; jumps && !has {
					t.Fatalf("%s: there is no chain %s", line, chain)
				}
				if delete(next.elements, e); command == "add element" {
					next.elements[e] = value
				}
			}
		case "flush chain":
		default:
			t.Fatalf("unknown command %q", line)
		}
	}
	return next
}

// emptyLike returns a table with the same rules, and without elements and balancers.
func emptyLike(r ruleset) ruleset {
	return ruleset{r.family, r.rules, map[string]none{}, map[element]string{}}
}
