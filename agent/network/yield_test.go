package network

import (
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/skep-project/skep/agent/network/netns"
	"github.com/skep-project/skep/agent/network/networktest"
	"github.com/skep-project/skep/agent/network/plan"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// expectServer checks who answers at some addresses.
func expectServer(t *testing.T, from *netns.Namespace, want string, addresses ...string) {
	t.Helper()
	for _, a := range addresses {
		if got, err := get(from, a); !strings.HasPrefix(got, want+" saw") {
			t.Errorf("answer of %s: %q, %v; want one of %s", a, got, err, want)
		}
	}
}

// notice does what a running Manager does within 5 s after a change of the host.
func (h *host) notice() {
	h.t.Helper()
	h.stop()
	if !h.manager.router.Differs() {
		h.t.Error("the router has not noticed a change of the host")
	}
	h.applyHere()
}

func TestAProcessOfTheHostKeepsItsPortWhenATeamPublishesIt(t *testing.T) {
	s := newTeamSwarm(t)
	h := s.hosts[0].wire.host(4) // as a manager, it runs no task
	s.Hosts[4], s.PortsOnly, s.hosts = "10.99.0.14", map[uint32]bool{4: true}, append(s.hosts, h)
	s.adopt(s.hosts...)
	outside := h.wire.Outside
	serveOn(t, h.kernel, "agent", "127.0.0.1:31001")
	stop := serveOn(t, h.kernel, "sshd", ":31002")
	for _, address := range []string{"10.99.0.14:31003", "10.99.0.14:31004", "127.0.0.1:31004"} {
		serveOn(t, h.kernel, "proxy", address)
	}
	for port := uint32(31001); port <= 31004; port++ {
		networktest.Publish(s.Services[1], networktest.TCP, port, 80)
	}
	s.apply(s.hosts...)
	expectServer(t, h.kernel, "proxy", "10.99.0.14:31003", "10.99.0.14:31004", "127.0.0.1:31004")
	expectServer(t, outside, "proxy", "10.99.0.14:31003", "10.99.0.14:31004")
	expectServer(t, h.kernel, "bank", "127.0.0.1:31003", "[::1]:31003")
	expectServer(t, h.kernel, "agent", "127.0.0.1:31001")
	expectClosed(t, testContainer{kernel: h.kernel, name: "a client of localhost"}, "[::1]:31001")
	expectServer(t, h.kernel, "sshd", "127.0.0.1:31002", "[::1]:31002", "10.99.0.14:31002")
	expectServer(t, outside, "sshd", "10.99.0.14:31002", "[fd99::14]:31002")
	expectServer(t, outside, "bank", "10.99.0.14:31001", "10.99.0.11:31002")
	expectServer(t, h.kernel, "bank", "127.0.0.1:8080")
	out, err := h.manager.Check(t.Context(), &localv1.CheckNetworkRequest{})
	if faults := out.GetFaults(); len(faults) != 4 || !strings.Contains(faults[0], "31001/tcp, and gets connections in place of the team") {
		t.Errorf("faults %q, %v; want one for each port", faults, err)
	}

	h.applied()
	h.stop()
	stop()
	serveOn(t, h.kernel, "late", ":8080")
	h.notice()
	expectServer(t, outside, "bank", "10.99.0.14:31002")
	expectServer(t, outside, "late", "10.99.0.14:8080")
}

func TestUDPClientsChangeFromATeamToANewProcessOfTheHost(t *testing.T) {
	s := newTeamSwarm(t)
	h := s.hosts[0]
	for i, c := range s.bank {
		serveUDP(t, c)
		networktest.Publish(s.Services[1], networktest.UDP, uint32(31001+i), 53)
	}
	s.adopt(s.hosts...)
	clients := []func() (string, error){udpClientIn(t, h.kernel, "127.0.0.1:31001"), udpClientIn(t, h.wire.Outside, "10.99.0.11:31002")}
	expectAnswers := func(want string) {
		for i, ask := range clients {
			if got, err := ask(); got != want {
				t.Errorf("client %d got %q, %v; want %q", i, got, err, want)
			}
		}
	}
	expectAnswers("bank")
	h.stop()
	for _, address := range []string{"127.0.0.1:31001", ":31002"} {
		serveUDPAt(t, testContainer{kernel: h.kernel, name: "host"}, address)
	}
	h.notice()
	expectAnswers("host")
}

func TestATeamReachesNoProcessOfAHostByPublishingItsPort(t *testing.T) {
	s := newTeamSwarm(t)
	h, gateway := s.hosts[1], plan.HostAddress.Addr().String()
	s.Tasks[4].HostPorts = []*modelv1.PublishedPort{{Published: 31001, Target: 80}, {Published: 31002, Target: 80}, {Published: 31003, Target: 80}}
	serveOn(t, h.kernel, "agent", "127.0.0.1:31002")
	serveOn(t, h.kernel, "sshd", ":8080")
	serveOn(t, h.kernel, "sshd", ":31001")
	s.adopt(s.hosts...)
	if got := *h.keptPorts.Load(); !slices.Equal(got, []string{"31001"}) {
		t.Errorf("the node reports the ports %q, want 31001, so that the managers do not open it to the teams of other nodes", got)
	}
	next, err := New(h.manager.cfg)
	must(t, err)
	if got := next.KeptPorts(); !slices.Equal(got, []string{"31001"}) {
		t.Errorf("the next daemon begins with the ports %q, want 31001", got)
	}
	ofEveryNode, ofOne := []string{"10.99.0.12:8080", "[fd99::12]:8080"}, []string{"10.99.0.12:31001", "[fd99::12]:31001"}
	both := slices.Concat(ofEveryNode, ofOne)
	expectServer(t, s.shop[0].kernel, "bank", ofEveryNode...)
	expectClosed(t, s.shop[0], ofOne...)
	expectClosed(t, s.shop[1], append(both, gateway+":8080", gateway+":31001", "10.99.0.11:8080", "[fd99::11]:8080")...)
	for _, from := range []*netns.Namespace{h.wire.Outside, h.kernel, s.proxy[1].kernel, s.hosts[0].kernel, s.proxy[0].kernel} {
		expectServer(t, from, "sshd", both...)
	}
}

// TestTheSubnetOfATeamHidesNoMachineFromOthers has a machine outside with the addresses of a service and its tasks, and with a free one.
func TestTheSubnetOfATeamHidesNoMachineFromOthers(t *testing.T) {
	s := newTeamSwarm(t)
	h, outside := s.hosts[0], testContainer{kernel: s.hosts[0].wire.Outside, name: "outside"}
	addresses := []string{"10.0.36.2", "10.0.36.5", "10.0.36.6", "10.0.36.99", "10.0.37.5"}
	for _, a := range addresses {
		must(t, outside.kernel.Activate("eth0", netip.MustParsePrefix(a+"/32")))
	}
	s.adopt(s.hosts...)
	open := dial(t, s.bank[0], "10.0.36.6:81", outside)
	own, closed := s.Network("shop_own", "10.0.36.0/24"), s.Network("closed", "10.0.2.0/24")
	own.OfTeam, closed.Internal = true, true
	db := s.Service("shop_db", own, "10.0.36.2")
	db.Team = s.Teams[0].GetId()
	inner, member := s.Task(1, s.Service("inner", closed, ""), closed, "10.0.2.5"), s.Task(1, db, own, "10.0.36.5")
	s.Task(2, db, own, "10.0.36.6").Ready = false
	s.apply(h)
	backend := s.Task(2, s.Services[1], own, "10.0.37.5") // in a network that this node does not have
	backend.Attachments = nil
	s.apply(h)
	c := h.attach("db", member)
	expectServer(t, s.bank[0].kernel, "outside", addresses...)
	expectServer(t, s.proxy[0].kernel, "outside", addresses...)
	expectServer(t, c.kernel, "db", "10.0.36.2")
	expectClosed(t, c, "10.0.36.99")
	expectRefused(t, h.attach("inner", inner), "10.0.36.5", syscall.EHOSTUNREACH)
	if out, err := h.manager.Check(t.Context(), &localv1.CheckNetworkRequest{From: "bank", To: "10.0.36.99"}); err != nil || len(out.GetFaults()) > 0 {
		t.Errorf("the check from bank to the machine: %q, %v; want no fault", out.GetFaults(), err)
	}
	expectNoAnswerInItsPlace(t, s.bank[0], outside, c, "10.0.36.5")

	s.Tasks = s.Tasks[:len(s.Tasks)-2]
	s.apply(h)
	h.applied()                              // the update before has deleted its flows by now
	_, err := open.server.Write([]byte("x")) // a packet of the client would restore a deleted flow
	must(t, err)
	if _, err := open.client.Read(make([]byte, 1)); err != nil {
		t.Errorf("a connection to the machine after the end of the task with its address: %v", err)
	}
}

// expectNoAnswerInItsPlace lets a container with the address of a machine answer a UDP client before the machine does.
func expectNoAnswerInItsPlace(t *testing.T, client, machine, twin testContainer, address string) {
	t.Helper()
	serveUDPAt(t, machine, address+":5353")
	ask := askOverUDP(dialUDPFrom(t, client.kernel, 40000, address+":5353"))
	for range 2 {
		if got, err := ask(); got != machine.name {
			t.Errorf("the UDP client got %q, %v; want %q", got, err, machine.name)
		}
		forged := dialUDPFrom(t, twin.kernel, 5353, net.JoinHostPort(plan.RouterAddress.Addr().String(), "40000"))
		_, err := fmt.Fprint(forged, twin.name)
		must(t, err)
		forged.Close()
	}
}
