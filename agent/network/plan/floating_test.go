package plan

import (
	"maps"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/skep-project/skep/agent/network/networktest"
	"github.com/skep-project/skep/agent/network/state"
	"github.com/skep-project/skep/internal/containerip"
	"github.com/skep-project/skep/internal/id"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const publicAddress, otherAddress = "10.99.0.100", "10.99.0.101"

// An edge is a swarm in which the service proxy has the host port 80 on the nodes 1 and 2, and the service admin has it on node 3.
// Node 4 has no task. The address publicAddress forwards the port to proxy, and otherAddress to admin.
type edge struct {
	*networktest.Swarm
	proxy []*dispatchv1.NetworkTask
	admin *dispatchv1.NetworkTask
}

func newEdge() *edge {
	e := &edge{Swarm: networktest.NewSwarm("10.99.0.11", "10.99.0.12", "10.99.0.13", "10.99.0.14")}
	e.Floating = map[string][]uint32{publicAddress: {1, 2}, otherAddress: {3}}
	web := e.Network("web", "10.0.1.0/24")
	proxy := e.Service("proxy", web, "")
	e.proxy, e.admin = []*dispatchv1.NetworkTask{e.Task(1, proxy, web, "10.0.1.11"), e.Task(2, proxy, web, "10.0.1.12")}, e.Task(3, e.Service("admin", web, ""), web, "10.0.1.13")
	for _, t := range e.Tasks {
		t.HostPorts = []*modelv1.PublishedPort{{Published: 80, Target: 8000}}
	}
	for _, t := range e.proxy {
		networktest.Forward(t, publicAddress)
		networktest.Withhold(t, otherAddress)
	}
	networktest.Forward(e.admin, otherAddress)
	networktest.Withhold(e.admin, publicAddress)
	return e
}

func (e *edge) plan(t *testing.T, node uint32) Plans {
	t.Helper()
	b := Basis{State: networktest.Parse(t, e.StateOf(node)), Attached: map[id.ID]bool{}, Underlay: testUnderlay, IPv6: IPv6Host{HasClients: true}}
	for _, task := range e.Tasks {
		b.Attached[networktest.TaskID(task)] = task.GetNode() == node
	}
	return b.Plan()
}

// follow returns the container to which the tables lead port 80 of a floating address, or "refused". It returns "as the node" if
// they treat the address like those of the node.
func follow(o Objects, address string) string {
	if !hasKey(o.Host.Elements, Element{"floating_host_ports", address + " . tcp . 80"}) {
		return "as the node"
	}
	if to, has := o.Router.Elements[Element{"floating_tcp_backends", o.Host.Elements[Element{"aliases", address}] + " . 80"}]; has {
		return strings.TrimSuffix(to, " . 8000")
	}
	return "refused"
}

func TestWhereAHostPortLeadsAtAFloatingAddress(t *testing.T) {
	for name, c := range map[string]struct {
		change        func(*edge)
		node          uint32
		address, want string
	}{
		"to the own task of the first node":        {func(*edge) {}, 1, publicAddress, "10.0.1.11"},
		"to the own task of the second node":       {func(*edge) {}, 2, publicAddress, "10.0.1.12"},
		"past an own task that is not ready":       {func(e *edge) { e.proxy[0].Ready = false }, 1, publicAddress, "10.0.1.12"},
		"past an own task that stops":              {func(e *edge) { e.proxy[0].Stopping = true }, 1, publicAddress, "10.0.1.12"},
		"from a node without a task":               {func(e *edge) { e.proxy[0].Ready = false }, 4, publicAddress, "10.0.1.12"},
		"past a node without a link":               {func(e *edge) { delete(e.Hosts, 2) }, 4, publicAddress, "10.0.1.11"},
		"past the own task of an internal service": {func(e *edge) { e.proxy[1].Ready = false }, 3, publicAddress, "10.0.1.11"},
		"to the service of the other address":      {func(*edge) {}, 1, otherAddress, "10.0.1.13"},
		"nowhere without a ready task":             {func(e *edge) { e.proxy[0].Ready, e.proxy[1].Ready = false, false }, 3, publicAddress, "refused"},
		"not to an internal task that remains":     {func(e *edge) { e.Tasks = e.Tasks[2:] }, 3, publicAddress, "refused"},
		"past an internal task on a new candidate": {func(e *edge) { e.Floating[publicAddress], e.proxy[1].Ready = []uint32{3}, false }, 3, publicAddress, "10.0.1.11"},
		"to a candidate's own port that is not forwarded": {func(e *edge) {
			e.Floating[publicAddress], e.Tasks = []uint32{3}, e.Tasks[2:]
		}, 3, publicAddress, "as the node"},
		"to the node's port if the managers are older": {func(e *edge) {
			for _, t := range e.Tasks {
				t.FloatingPorts = nil
			}
		}, 1, publicAddress, "as the node"},
		"to a port of every node with the same number": {func(e *edge) { networktest.Publish(e.Services[0], networktest.TCP, 80, 80) }, 4, publicAddress, "as the node"},
	} {
		e := newEdge()
		c.change(e)
		if got := follow(e.plan(t, c.node).IPv4, c.address); got != c.want {
			t.Errorf("%s: got %s, want %s", name, got, c.want)
		}
	}
}

func TestAForwardedHostPortIsNoPortOfANodeWithoutATask(t *testing.T) {
	p := newEdge().plan(t, 4)
	for _, r := range []Ruleset{p.IPv4.Host, p.IPv4.Router, p.IPv6.Host, p.IPv6.Router} {
		if hasKey(r.Elements, Element{"ports", "tcp . 80"}) {
			t.Errorf("a table of family %s has the port at the addresses of the node", r.Family)
		}
	}
}

func TestAStoppingTaskWithForwardedHostPortsPassesNoConnectionsOn(t *testing.T) {
	e := newEdge()
	e.proxy[0].Ready, e.proxy[0].Stopping = false, true
	o := e.plan(t, 1).IPv4
	if to, has := o.Router.Elements[Element{"draining", "10.0.1.11"}]; has {
		t.Errorf("a client that has chosen the task reaches %s", to)
	}
	if !hasKey(o.Router.Elements, Element{"published", "10.0.1.11 . tcp . 8000"}) {
		t.Error("the task refuses the connections of nodes that do not know yet that it stops")
	}
	s := networktest.Parse(t, e.StateOf(1))
	if !s.HasFloatingSuccessor(networktest.TaskID(e.proxy[0])) || s.HasFloatingSuccessor(networktest.TaskID(e.proxy[1])) {
		t.Error("want that only a task whose port has another ready task waits for the other nodes")
	}
}

func TestAChangeOfAPortThatServicesShareAtAFloatingAddressNeedsAComparisonOfAllObjects(t *testing.T) {
	e := newEdge()
	networktest.Forward(e.admin, publicAddress)
	last := &Basis{State: networktest.Parse(t, e.StateOf(4)), Underlay: testUnderlay}
	e.Tasks = e.Tasks[:2]
	if _, _, err := last.Difference(&Basis{State: networktest.Parse(t, e.StateOf(4)), Underlay: testUnderlay}, nil); err == nil {
		t.Error("the end of one service's task would remove the port of the other service")
	}
}

func TestEachFloatingAddressHasAnAliasOfItsOwn(t *testing.T) {
	s := &state.State{Floating: map[netip.Addr]int{}}
	for i := range byte(100) { // enough for equal hashes
		s.Floating[netip.AddrFrom4([4]byte{192, 0, i, i * 7})] = 0
	}
	aliases := slices.SortedFunc(maps.Values(aliasesOf(s)), netip.Addr.Compare)
	if aliases = slices.Compact(aliases); len(aliases) != len(s.Floating) || !Aliases.Contains(aliases[0]) || !Aliases.Contains(aliases[len(aliases)-1]) {
		t.Errorf("got %v, want %d addresses in %s", aliases, len(s.Floating), Aliases)
	}
	if !strings.Contains(routerRules, Aliases.String()) || !strings.Contains(routerIPv6Rules, containerip.ToIPv6Prefix(Aliases).String()) {
		t.Error("the rules of the router have another range")
	}
}
