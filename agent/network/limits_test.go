package network

import (
	"errors"
	"net"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/skep-project/skep/agent/network/netns"
	"github.com/skep-project/skep/agent/network/networktest"
	"github.com/skep-project/skep/internal/id"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A limitedSwarm has the service db with one task on h2, and a container of another service on h1. The ports 8080, 81 and 5353/udp
// of both hosts lead to db, and so does the host port 9090 of h2 and of the floating addresses, which h1 holds. Port 8000 has no limit.
type limitedSwarm struct {
	*networktest.Swarm
	t                *testing.T
	index            uint64
	h1, h2           *host
	service          *dispatchv1.NetworkService
	task             *dispatchv1.NetworkTask
	db, app          testContainer
	office, stranger testContainer
}

var (
	limitedOverIPv4 = []string{"10.99.0.11:8080", "10.99.0.12:8080", "10.99.0.100:8080", "10.99.0.12:9090", "10.99.0.100:9090"}
	limitedOverIPv6 = []string{"[fd99::11]:8080", "[fd99::12]:8080", "[fd99::100]:8080", "[fd99::12]:9090", "[fd99::100]:9090"}
)

func newLimitedSwarm(t *testing.T, w *wire, from ...string) *limitedSwarm {
	t.Helper()
	s := &limitedSwarm{Swarm: networktest.NewSwarm("10.99.0.11", "10.99.0.12"), t: t, h1: w.host(1), h2: w.host(2)}
	s.office, s.stranger = testContainer{kernel: w.Outside, name: "the office"}, testContainer{kernel: w.Connect(201), name: "a stranger"}
	keepFloating(s.h1, s.h2)
	s.Floating = map[string][]uint32{floatingAddresses[0]: {1}, floatingAddresses[1]: {1}}
	web := s.Network("web", "10.0.1.0/24")
	web.Isolated, web.Ipv6 = true, true
	s.service = s.Service("db", web, "")
	networktest.Publish(s.service, networktest.TCP, 8000, 80)
	s.task = s.Task(2, s.service, web, "10.0.1.12")
	app := s.Task(1, s.Service("app", web, ""), web, "10.0.1.11")
	s.AllHosts = []*dispatchv1.NetworkHost{
		{Node: id.New().Bytes(), Addresses: []string{"10.99.0.11", "fd99::11"}},
		{Node: id.New().Bytes(), Addresses: []string{"10.99.0.12", "fd99::12"}, LimitedPorts: []*modelv1.PublishedPort{{Published: 9090, Target: 80}}},
	}
	s.limit(from...)
	s.db, s.app = s.h2.attach("db", s.task), s.h1.attach("app", app)
	serveUDP(t, s.db)
	awaitContact(s.h1, s.h2)
	s.h1.awaitFloating(2)
	expectSoon(t, w.Outside, "10.99.0.100:8000", "db saw ")
	expectSoon(t, w.Outside, "[fd99::100]:8000", "db saw ")
	return s
}

// limit gives all limited ports these clients, and waits until the hosts use them.
func (s *limitedSwarm) limit(from ...string) {
	s.service.LimitedPorts = []*modelv1.PublishedPort{
		{Published: 8080, Target: 80, From: from}, {Published: 81, Target: 81, From: from}, {Published: 5353, Target: 53, Protocol: networktest.UDP, From: from},
	}
	s.task.LimitedHostPorts, s.task.FloatingPorts = []*modelv1.PublishedPort{{Published: 9090, Target: 80, From: from}}, nil
	for _, a := range floatingAddresses {
		s.task.FloatingPorts = append(s.task.FloatingPorts, &dispatchv1.FloatingPorts{Address: a, LimitedPorts: s.task.GetLimitedHostPorts()})
	}
	s.apply()
}

func (s *limitedSwarm) apply() {
	s.index++
	for _, h := range []*host{s.h1, s.h2} {
		h.set(s.Swarm, s.index)
		h.applied()
	}
}

func processOf(h *host) testContainer {
	return testContainer{kernel: h.kernel, name: "a process of a host"}
}

func TestALimitedPortAnswersOnlyItsClients(t *testing.T) {
	s := newLimitedSwarm(t, newWire(t), "10.99.0.200", "fd99::200")
	everywhere := append(limitedOverIPv4, limitedOverIPv6...)
	stopProcess := serveOn(t, s.h1.kernel, "a process of the host", ":8080")
	t.Run("at each node, floating address and host port", func(t *testing.T) {
		expectOpen(t, s.office, everywhere...)
		expect(t, s.office, "10.99.0.11:8080", "db saw 10.99.0.200")
		expectClosed(t, s.stranger, everywhere...)
		expectOpen(t, s.stranger, "10.99.0.11:8000", "[fd99::11]:8000")
	})
	t.Run("over UDP", func(t *testing.T) {
		for _, address := range []string{"10.99.0.11:5353", "[fd99::12]:5353"} {
			answersSoon(t, udpClientIn(t, s.office.kernel, address), "db")
			if got, err := udpClientIn(t, s.stranger.kernel, address)(); !errors.Is(err, syscall.ECONNREFUSED) {
				t.Errorf("a stranger asked %s: %q, %v; want a refusal", address, got, err)
			}
		}
	})
	t.Run("and not its own hosts", func(t *testing.T) {
		expectClosed(t, processOf(s.h1), append(everywhere, "127.0.0.1:8080")...)
	})
	t.Run("and closes IPv6 without a range for it", func(t *testing.T) {
		s.limit("10.99.0.0/24", "10.99.0.200") // the ranges overlap
		expectOpen(t, s.stranger, limitedOverIPv4...)
		expectClosed(t, s.office, limitedOverIPv6...)
	})
	t.Run("and no container, although it admits the host", func(t *testing.T) {
		s.limit("0.0.0.0/0", "::/0")
		expectOpen(t, processOf(s.h1), everywhere...)
		for _, c := range []testContainer{s.app, s.db} {
			expectClosed(t, c, append(everywhere, "169.254.77.1:8080")...)
			expectOpen(t, c, "10.99.0.11:8000", "10.99.0.12:8000", "[fd99::12]:8000")
		}
		serveOn(t, s.office.kernel, "office", ":8080")
		expectOpen(t, s.app, "10.99.0.200:8080") // the same port of a machine outside
	})
	t.Run("and no container at an address that the swarm does not know", func(t *testing.T) {
		s.h2.shell("ip route add local 10.98.0.0/24 dev lo; ip address add fd98::12/128 dev lo")
		s.h1.shell("ip route add 10.98.0.0/24 via 10.99.0.12; ip route add fd98::12 via fd99::12")
		expectOpen(t, s.app, "10.98.0.12:8000", "[fd98::12]:8000")
		expectClosed(t, s.app, "10.98.0.12:8080", "[fd98::12]:8080", "10.98.0.12:9090", "[fd98::12]:9090")
	})
	t.Run("as the network check knows", func(t *testing.T) {
		for to, refused := range map[string]bool{":8080": true, "10.99.0.100:9090": true, ":8000": false} {
			out, err := s.h1.manager.Check(t.Context(), &localv1.CheckNetworkRequest{From: "app", To: to})
			if got := strings.Join(out.GetFaults(), "; "); err != nil || strings.Contains(got, "never admits containers") != refused || !refused && got != "" {
				t.Errorf("the check from app to %s: %q, %v; want a refusal: %t", to, got, err, refused)
			}
		}
		if out, err := s.h1.manager.Check(t.Context(), &localv1.CheckNetworkRequest{}); err != nil || strings.Contains(out.String(), "rules") && len(out.GetFaults()) > 0 {
			t.Errorf("faults %q, %v; want none of the rules", out.GetFaults(), err)
		}
	})
	t.Run("and no node that lets its containers out", func(t *testing.T) {
		s.AllHosts[0].Older = true
		s.apply()
		expectClosed(t, processOf(s.h1), "10.99.0.12:8080", "[fd99::12]:9090")
		s.AllHosts[0].Older = false
	})
	t.Run("also if that is the loopback address", func(t *testing.T) {
		stopProcess()
		s.limit("127.0.0.1")
		expectOpen(t, processOf(s.h1), "127.0.0.1:8080")
		expectOpen(t, processOf(s.h2), "127.0.0.1:8080", "127.0.0.1:9090")
		expectClosed(t, processOf(s.h2), "10.99.0.12:8080", "[::1]:8080", "[::1]:9090")
		expectClosed(t, s.office, everywhere...)
		expectClosed(t, s.db, "169.254.77.1:8080", "10.99.0.12:8080", "10.99.0.12:9090")
	})
	t.Run("but not through a task on an older node", func(t *testing.T) {
		s.task.OnOlderNode = true
		s.apply()
		expectClosed(t, processOf(s.h1), "127.0.0.1:8080")
		expectOpen(t, processOf(s.h1), "127.0.0.1:8000")
	})
}

func TestAPortForLoopbackLeavesTheOtherAddressesToTheHost(t *testing.T) {
	s := newLimitedSwarm(t, newWire(t), "127.0.0.1", "::1")
	serveOn(t, s.h1.kernel, "process", "10.99.0.11:8080")
	serveOn(t, s.h1.kernel, "process", "[fd99::11]:8080")
	serveOn(t, s.h2.kernel, "process", "10.99.0.12:8080")
	ofProcesses := []string{"10.99.0.11:8080", "[fd99::11]:8080", "10.99.0.12:8080"}
	for _, client := range []testContainer{s.stranger, s.app, processOf(s.h1)} {
		expectServer(t, client.kernel, "process", ofProcesses...)
	}
	expectServer(t, s.h1.kernel, "db", "127.0.0.1:8080", "[::1]:8080")
	expectServer(t, s.h2.kernel, "db", "127.0.0.1:9090", "[::1]:9090")
	if out, err := s.h1.manager.Check(t.Context(), &localv1.CheckNetworkRequest{}); err != nil || len(out.GetFaults()) > 0 {
		t.Errorf("faults %q, %v; want none", out.GetFaults(), err)
	}
	s.Team(s.Services[1])
	s.apply()
	expectClosed(t, s.app, ofProcesses...)
}

func TestAContainerOfATeamDoesNotReachALimitedPort(t *testing.T) {
	s := newLimitedSwarm(t, newWire(t), "0.0.0.0/0", "::/0")
	s.Team(s.Services[0])
	s.Team(s.Services[1]).NodePorts = []*dispatchv1.PortRange{{First: 8000, Last: 9090}}
	s.apply()
	for _, c := range []testContainer{s.app, s.db} {
		expectOpen(t, c, "10.99.0.11:8000", "10.99.0.12:8000")
		expectClosed(t, c, append(limitedOverIPv4, limitedOverIPv6...)...)
	}
	expectOpen(t, s.office, limitedOverIPv4...)
}

func TestANarrowerLimitEndsOnlyTheConnectionsOfTheRemovedClients(t *testing.T) {
	s := newLimitedSwarm(t, newWire(t), "10.99.0.0/24")
	kept := dial(t, s.office, "10.99.0.11:81", s.db)
	asking, listening := dial(t, s.stranger, "10.99.0.11:81", s.db), dial(t, s.stranger, "10.99.0.12:81", s.db)
	ask := udpClientIn(t, s.stranger.kernel, "10.99.0.11:5353")
	answersSoon(t, ask, "db")
	s.limit("10.99.0.200")
	kept.exchange(t, 100_000)
	for name, way := range map[string][2]net.Conn{"client": {asking.client, asking.server}, "server": {listening.server, listening.client}} {
		_, err := way[0].Write([]byte("secret"))
		must(t, err)
		if _, err := way[0].Read(make([]byte, 1)); !errors.Is(err, syscall.ECONNRESET) {
			t.Errorf("the %s has sent data, and got %v; want a reset", name, err)
		}
		must(t, way[1].SetReadDeadline(time.Now().Add(10*time.Millisecond))) // the data would have arrived before the reset
		if n, _ := way[1].Read(make([]byte, 1)); n > 0 {
			t.Errorf("the data of the %s has arrived", name)
		}
	}
	if got, err := ask(); err == nil {
		t.Errorf("the UDP client got the answer %q, want none", got)
	}
}

func TestTheRouterKeepsALimitThatTheHostHasLost(t *testing.T) {
	s := newLimitedSwarm(t, newWireWithoutRepairs(t), "10.99.0.200")
	s.h2.stop()
	must(t, s.h2.kernel.Do(exec.Command("nft", "flush set ip skep limited_ports").Run)) // as a saved copy from before the limit does
	expectOpen(t, s.office, "10.99.0.12:8080")
	if err := connectBriefly(s.stranger.kernel, "10.99.0.12:8080"); !os.IsTimeout(err) {
		t.Errorf("a stranger connected: %v; want no answer", err)
	}
}

func connectBriefly(from *netns.Namespace, address string) error {
	return from.Do(func() error {
		c, err := net.DialTimeout("tcp", address, 500*time.Millisecond)
		if err == nil {
			c.Close()
		}
		return err
	})
}
