package network

import (
	"errors"
	"net/netip"
	"strings"
	"syscall"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/agent/network/networktest"
	"github.com/skep-project/skep/agent/network/plan"
	"github.com/skep-project/skep/internal/id"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A teamSwarm has three services in one network with IPv6. They have the virtual addresses 10.0.1.2 to 10.0.1.4, and a
// task on each of two nodes: shop at 10.0.1.21 and 10.0.1.22, bank at 31 and 32, proxy at 41 and 42. bank publishes port 8080,
// and proxy port 443 of the second node. A third node has no router. Every host has a server.
type teamSwarm struct {
	*networktest.Swarm
	hosts             []*host
	shop, bank, proxy []testContainer
	index             uint64
}

func newTeamSwarm(t *testing.T) *teamSwarm {
	t.Helper()
	w := newWire(t)
	s := &teamSwarm{Swarm: networktest.NewSwarm("10.99.0.11", "10.99.0.12"), hosts: []*host{w.host(1), w.host(2)}}
	front := s.Network("front", "10.0.1.0/24")
	front.Ipv6 = true
	shop, bank, proxy := s.Service("shop", front, "10.0.1.2"), s.Service("bank", front, "10.0.1.3"), s.Service("proxy", front, "10.0.1.4")
	networktest.Publish(bank, networktest.TCP, 8080, 80)
	for i, n := range []string{"1", "2"} {
		node := s.hosts[i].node
		s.Task(node, shop, front, "10.0.1.2"+n)
		s.Task(node, bank, front, "10.0.1.3"+n)
		s.Task(node, proxy, front, "10.0.1.4"+n)
	}
	for _, n := range []string{"11", "12", "13"} {
		s.AllHosts = append(s.AllHosts, &dispatchv1.NetworkHost{Node: id.New().Bytes(), Addresses: []string{"10.99.0." + n, "fd99::" + n}})
	}
	ports := []*modelv1.PublishedPort{{Published: 443, Target: 80}}
	s.Tasks[5].HostPorts, s.AllHosts[1].Ports = ports, ports
	s.apply(s.hosts...)
	for i, h := range s.hosts {
		tasks := s.Tasks[3*i:]
		s.shop, s.bank, s.proxy = append(s.shop, h.attach("shop", tasks[0])), append(s.bank, h.attach("bank", tasks[1])), append(s.proxy, h.attach("proxy", tasks[2]))
		serve(t, h.kernel, "host")
	}
	awaitContact(s.hosts...)
	serve(t, w.ConnectHost(3), "host")
	serve(t, w.Outside, "outside")
	return s
}

func (s *teamSwarm) apply(hosts ...*host) {
	s.index++
	for _, h := range hosts {
		h.set(s.Swarm, s.index)
		h.applied()
	}
}

// adopt gives shop and bank a team each, in the state of some hosts.
func (s *teamSwarm) adopt(hosts ...*host) {
	s.Team(s.Services[0])
	s.Team(s.Services[1])
	s.apply(hosts...)
}

// inFront returns the addresses of both families for the last numbers of addresses in the network.
func inFront(numbers ...string) (all []string) {
	for _, n := range numbers {
		all = append(all, "10.0.1."+n, ipv6Of("10.0.1."+n))
	}
	return all
}

func expectOpen(t *testing.T, from testContainer, addresses ...string) {
	t.Helper()
	for _, a := range addresses {
		if _, err := get(from.kernel, a); err != nil {
			t.Errorf("%s asked %s: %v, want an answer", from.name, a, err)
		}
	}
}

func expectClosed(t *testing.T, from testContainer, addresses ...string) {
	t.Helper()
	for _, a := range addresses {
		expectRefused(t, from, a, syscall.ECONNREFUSED)
	}
}

// expectCheck checks that the host has no fault, and that the result for a connection from shop contains a text.
func (h *host) expectCheck(to, want string) {
	h.t.Helper()
	out, err := h.manager.Check(h.t.Context(), &localv1.CheckNetworkRequest{})
	if err != nil || len(out.GetFaults()) > 0 {
		h.t.Errorf("faults %q, %v; want none", out.GetFaults(), err)
	}
	out, err = h.manager.Check(h.t.Context(), &localv1.CheckNetworkRequest{From: "shop", To: to})
	if err != nil || !strings.Contains(out.String(), want) {
		h.t.Errorf("the check from shop to %s: %v, %v; want %q", to, out, err, want)
	}
}

func TestTeamsDoNotReachEachOtherInASharedNetwork(t *testing.T) {
	s := newTeamSwarm(t)
	s.adopt(s.hosts...)
	for i := range s.hosts {
		expectClosed(t, s.shop[i], inFront("3", "31", "32")...)
		expectClosed(t, s.bank[i], inFront("2", "21", "22")...)
		expectOpen(t, s.shop[i], inFront("2", "21", "22", "4", "41", "42")...)
		expectOpen(t, s.proxy[i], inFront("2", "21", "22", "3", "31", "32")...)
	}
	late := s.Task(1, s.Services[0], s.Networks[0], "10.0.1.23")
	s.apply(s.hosts...)
	c := s.hosts[0].attach("late", late)
	expectClosed(t, c, append(inFront("31", "32"), "10.99.0.11")...)
	expectOpen(t, c, inFront("21", "22")...)
	s.hosts[0].expectCheck("bank", "different teams")

	s.Networks[0].ConnectsTeams = true
	s.apply(s.hosts...)
	expectOpen(t, s.shop[0], inFront("3", "31", "32")...)
	expectClosed(t, s.shop[0], "10.99.0.11")
}

func TestOneRouterSeparatesTeamsAndEndsTheirOpenConnections(t *testing.T) {
	s := newTeamSwarm(t)
	own, foreign := dial(t, s.shop[0], "10.0.1.22:81", s.shop[1]), dial(t, s.shop[0], "10.0.1.32:81", s.bank[1])
	s.adopt(s.hosts[1])
	expectClosed(t, s.shop[0], inFront("32")...)
	expectClosed(t, s.bank[1], inFront("21")...)
	own.exchange(t, 100_000)
	_, err := foreign.client.Write([]byte("x"))
	must(t, err)
	if _, err := foreign.client.Read(make([]byte, 1)); !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("an open connection to another team: %v, want a reset", err)
	}
}

func TestATeamReachesOnlyPublishedAndAllowedPortsOfNodes(t *testing.T) {
	s := newTeamSwarm(t)
	must(t, s.hosts[0].kernel.Activate("eth0", netip.MustParsePrefix("10.98.0.1/24"))) // the managers know neither of them
	must(t, s.hosts[0].kernel.ActivateIPv6("eth0", netip.MustParsePrefix("fd98::1/64")))
	s.adopt(s.hosts...)
	gateway := plan.HostAddress.Addr().String()
	hosts := []string{gateway, "10.98.0.1", "10.99.0.11", "10.99.0.12", "10.99.0.13", "[fd98::1]:80", "[fd99::11]:80", "[fd99::12]:80", "[fd99::13]:80"}
	expectOpen(t, s.proxy[0], hosts...)
	expectClosed(t, s.shop[0], hosts...)
	expectOpen(t, s.shop[0], networktest.Outside, outsideIPv6, gateway+":8080", "10.99.0.11:8080", "10.99.0.12:8080", "[fd99::12]:8080", "10.99.0.12:443")
	expectOpen(t, s.shop[1], gateway+":443", "10.99.0.12:443")

	s.Teams[0].NodePorts = []*dispatchv1.PortRange{{First: 75, Last: 80}, {First: 70, Last: 78}, {First: 9100, Last: 9100}}
	s.apply(s.hosts...)
	expectOpen(t, s.shop[0], hosts...)
	expectClosed(t, s.bank[0], hosts...)
	s.hosts[0].expectCheck("10.99.0.13", "node-port")
	s.Teams[0].NodePorts = s.Teams[0].GetNodePorts()[1:]
	s.apply(s.hosts...)
	expectClosed(t, s.shop[0], hosts...)
}

func TestTheRulesForTeamsOutliveTheDaemon(t *testing.T) {
	s := newTeamSwarm(t)
	h, before := s.hosts[0], proto.CloneOf(s.StateOf(1))
	s.adopt(h)
	for i, copied := range []*dispatchv1.NetworkState{before, s.StateOf(1)} {
		h.stop()
		h.start()
		h.stop()
		h.manager.Restore(copied, uint64(i+1))
		h.applyHere()
		expectClosed(t, s.shop[0], "10.0.1.31", "10.99.0.11", "10.99.0.13")
		expectOpen(t, s.shop[0], "10.0.1.41")
	}
}
