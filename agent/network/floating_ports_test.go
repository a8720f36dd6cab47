package network

import (
	"fmt"
	"net"
	"strings"
	"syscall"
	"testing"

	"github.com/vishvananda/netlink"

	"github.com/skep-project/skep/agent/network/netns"
	"github.com/skep-project/skep/agent/network/networktest"
	"github.com/skep-project/skep/agent/network/plan"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

var floatingAddresses = []string{"10.99.0.100", "fd99::100"}

// An edge is a swarm in which the service proxy has the host ports 9090 and 9053/udp on h1 and h2. The internal service admin has the
// same ports on h3. h1 holds the floating addresses.
type edge struct {
	*publication
	t1, internal *dispatchv1.NetworkTask
	admin        testContainer
}

func newEdge(t *testing.T) *edge {
	t.Helper()
	w := newWire(t)
	e := &edge{publication: &publication{Swarm: networktest.NewSwarm("10.99.0.11", "10.99.0.12", "10.99.0.13"), w: w, h1: w.host(1), h2: w.host(2), h3: w.host(3)}}
	keepFloating(e.h1, e.h2, e.h3)
	e.Floating = map[string][]uint32{floatingAddresses[0]: {1}, floatingAddresses[1]: {1}}
	web := e.Network("web", "10.0.1.0/24")
	web.Isolated = true
	proxy := e.Service("proxy", web, "")
	e.t1, e.t2, e.internal = e.Task(1, proxy, web, "10.0.1.11"), e.Task(2, proxy, web, "10.0.1.12"), e.Task(3, e.Service("admin", web, ""), web, "10.0.1.13")
	for _, task := range e.Tasks {
		task.HostPorts = []*modelv1.PublishedPort{{Published: 9090, Target: 80}, {Published: 9053, Target: 53, Protocol: networktest.UDP}}
	}
	networktest.Forward(e.t1, floatingAddresses...)
	networktest.Forward(e.t2, floatingAddresses...)
	networktest.Withhold(e.internal, floatingAddresses...)
	e.set()
	e.c2, e.admin = e.h2.attach("c2", e.t2), e.h3.attach("admin", e.internal)
	for _, c := range []testContainer{e.h1.attach("c1", e.t1), e.c2, e.admin} {
		serveUDP(t, c)
	}
	awaitContact(e.h1, e.h2, e.h3)
	e.h1.awaitFloating(2)
	return e
}

// apply sends the state, and waits until the hosts use it.
func (e *edge) apply() {
	e.set()
	for _, h := range []*host{e.h1, e.h2, e.h3} {
		h.applied()
	}
}

// expectSoon waits until the answer at an address begins with want.
func expectSoon(t *testing.T, from *netns.Namespace, address, want string) {
	t.Helper()
	networktest.Eventually(t, func() error {
		if got, err := get(from, address); !strings.HasPrefix(got, want) {
			return fmt.Errorf("%s: answer %q, %w; want %q", address, got, err, want)
		}
		return nil
	})
}

func TestAFloatingAddressForwardsHostPorts(t *testing.T) {
	e := newEdge(t)
	expectTask := func(t *testing.T, name string) {
		t.Helper()
		expectSoon(t, e.w.Outside, "10.99.0.100:9090", name+" saw 10.99.0.200")
		expectSoon(t, e.w.Outside, "[fd99::100]:9090", name+" saw fd99::200")
	}
	t.Run("to the holder's own task first", func(t *testing.T) { expectTask(t, "c1") })
	e.t1.Ready = false
	e.apply()
	t.Run("to another node, with the client's address", func(t *testing.T) { expectTask(t, "c2") })
	t.Run("for hosts and containers, also beside an internal task with the port", func(t *testing.T) {
		for _, from := range []*netns.Namespace{e.h1.kernel, e.h3.kernel, e.admin.kernel, e.c2.kernel} {
			expectSoon(t, from, "10.99.0.100:9090", "c2 saw ")
		}
	})
	t.Run("but not at the addresses of the nodes", func(t *testing.T) {
		expectRefused(t, e.client(), "10.99.0.11:9090", syscall.ECONNREFUSED)
		expect(t, e.client(), "10.99.0.13:9090", "admin saw 10.99.0.200")
	})
	e.Tasks = e.Tasks[1:]
	e.apply()
	t.Run("while a process of the holder keeps the port at the node's address", func(t *testing.T) {
		serveOn(t, e.h1.kernel, "host", ":9090")
		expect(t, e.client(), "10.99.0.11:9090", "host saw 10.99.0.200")
		expectTask(t, "c2")
	})
	e.t2.Ready = false
	e.apply()
	t.Run("and refuses them without a ready task", func(t *testing.T) {
		for _, address := range floatingAddresses {
			before := e.h1.manager.Stats().Router.Refused["unavailable"]
			expectRefused(t, e.client(), net.JoinHostPort(address, "9090"), syscall.ECONNREFUSED)
			if e.h1.manager.Stats().Router.Refused["unavailable"] == before {
				t.Errorf("the metrics lack the refusal at %s", address)
			}
		}
		expectRefused(t, e.admin, "10.99.0.100:9090", syscall.ECONNREFUSED)
	})
}

func TestUDPClientsFollowAHostPortAtAFloatingAddress(t *testing.T) {
	e := newEdge(t)
	var clients []func() (string, error)
	for _, address := range floatingAddresses {
		clients = append(clients, udpClientIn(t, e.w.Outside, net.JoinHostPort(address, "9053")))
	}
	step := func(name, want string, change func()) {
		change()
		e.apply()
		t.Run(name, func(t *testing.T) {
			for _, ask := range clients {
				answersSoon(t, ask, want)
			}
		})
	}
	step("at first", "c1", func() {})
	step("after the holder's task has failed", "c2", func() { e.t1.Ready = false })
	step("and stay when it is ready again", "c2", func() { e.t1.Ready = true })
	forwarded := e.t2.GetFloatingPorts()
	step("after the port was closed for a ready task", "", func() {
		e.t1.Ready, e.t2.FloatingPorts = false, nil
		networktest.Withhold(e.t2, floatingAddresses...)
	})
	step("to the node's port without a decision", "c1", func() { e.t1.Ready, e.t1.FloatingPorts, e.t2.FloatingPorts = true, nil, nil })
	step("from there to another node", "c2", func() { e.t1.Ready, e.t2.FloatingPorts = false, forwarded })
}

func TestATeamOnTheHolderReachesAForwardedHostPort(t *testing.T) {
	e := newEdge(t)
	e.Tasks = e.Tasks[1:]
	app := e.Service("app", e.Networks[0], "")
	task := e.Task(1, app, e.Networks[0], "10.0.1.21")
	e.Team(app)
	e.apply()
	c := e.h1.attach("app", task)
	serveOn(t, e.h1.kernel, "host", ":9090")
	expectSoon(t, c.kernel, "10.99.0.100:9090", "c2 saw ")
	expectRefused(t, c, "10.99.0.11:9090", syscall.ECONNREFUSED)
}

func TestACheckFindsThatTheRouteOfTheAliasesIsMissing(t *testing.T) {
	e := newEdge(t)
	e.apply()
	networktest.Eventually(t, func() error { // the daemon can repair the route before the check
		must(t, e.h3.kernel.RouteDel(&netlink.Route{Table: syscall.RT_TABLE_LOCAL, Dst: netns.IPNet(plan.Aliases)}))
		resp, err := e.h3.manager.Check(t.Context(), &localv1.CheckNetworkRequest{})
		if got, want := fmt.Sprint(resp.GetFaults()), "the host's route to 169.254.77.128/25 is missing"; !strings.Contains(got, want) {
			return fmt.Errorf("got %s, %w; want %q", got, err, want)
		}
		return nil
	})
}
