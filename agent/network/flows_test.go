package network

import (
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/agent/network/netns"
	"github.com/skep-project/skep/agent/network/networktest"
)

// TestAClientThatUsesAPortAgainReachesATaskThatRuns: a router can miss the end of a connection, for example if its client has
// lost power, or has sent a reset before the last data. A busy client has the same port again within a minute.
func TestAClientThatUsesAPortAgainReachesATaskThatRuns(t *testing.T) {
	p := newPublication(t)
	p.only(t, p.t2)
	entries := map[string]int{"10.99.0.11:8080": 20001, "10.99.0.12:8080": 20002, "[fd99::12]:8080": 20003} // the kernel chooses none of them for another connection
	for address, port := range entries {
		c, err := dialFrom(p.w.Outside, port, address)
		must(t, err)
		_, err = io.ReadAll(c)
		must(t, err)
		closeSilently(t, c)
	}
	p.Tasks, p.PortsOnly[2], p.t3.Ready = p.Tasks[1:], true, true
	p.set()
	must(t, p.h2.manager.Detach(t.Context(), networktest.TaskID(p.t2)))
	p.h1.applied()
	p.h3.applied()
	router, err := netns.Open(p.h2.manager.RouterNamespace())
	must(t, err)
	defer router.Close()
	for address, port := range entries {
		networktest.Eventually(t, func() error { return forgotten(router, port) })
		expectC3FromPort(t, p.w.Outside, port, address)
	}
}

// TestAClientThatUsesThePortOfAResetConnectionReachesAReadyTask: a server resets a connection that it closes with unread data, such
// as the last message of TLS.
func TestAClientThatUsesThePortOfAResetConnectionReachesAReadyTask(t *testing.T) {
	for name, change := range map[string]func(*publication){
		"the former one is not ready": func(p *publication) { p.t2.Ready = false },
		"the former one is gone":      func(p *publication) { p.Tasks = p.Tasks[1:] },
	} {
		t.Run(name, func(t *testing.T) {
			p := newPublication(t)
			p.only(t, p.t2)
			serveOn(t, p.c3.kernel, "c3", ":81")
			p.h1.stop()
			entries := map[string]int{"10.99.0.11:81": 20001, "[fd99::11]:81": 20002}
			for address, port := range entries {
				p.resetByC2(t, port, address)
			}
			p.t3.Ready = true
			change(p)
			p.set(p.h1)
			p.h1.applyHere()
			for address, port := range entries {
				expectC3FromPort(t, p.w.Outside, port, address)
			}
		})
	}
}

// TestAClientThatUsesAPortAgainIsNotRefusedByAnUnreadyTask: the routers have missed the end of the port's last connection.
func TestAClientThatUsesAPortAgainIsNotRefusedByAnUnreadyTask(t *testing.T) {
	p := newPublication(t)
	p.only(t, p.t2)
	serveOn(t, p.c3.kernel, "c3", ":81")
	var l net.Listener
	must(t, p.c2.kernel.Do(func() (err error) { l, err = net.Listen("tcp", ":81"); return err }))
	entries := map[string]int{"10.99.0.11:81": 20001, "[fd99::11]:81": 20002, "10.99.0.12:81": 20003}
	for address, port := range entries {
		client, err := dialFrom(p.w.Outside, port, address)
		must(t, err)
		server, err := l.Accept()
		must(t, err)
		closeSilently(t, client)
		closeSilently(t, server)
	}
	must(t, l.Close())
	p.only(t, p.t3)
	for address, port := range entries {
		expectC3FromPort(t, p.w.Outside, port, address)
	}
}

// TestAClientThatUsesAPortAgainAvoidsALostHost: the task of that host is not gone until the host returns.
func TestAClientThatUsesAPortAgainAvoidsALostHost(t *testing.T) {
	p := newPublication(t)
	p.ResetAfter = 2 * time.Second
	p.only(t, p.t2)
	serveOn(t, p.c3.kernel, "c3", ":81")
	var l net.Listener
	must(t, p.c2.kernel.Do(func() (err error) { l, err = net.Listen("tcp", ":81"); return err }))
	defer l.Close()
	entries := map[string]int{"10.99.0.11:81": 20001, "[fd99::11]:81": 20002}
	var clients []net.Conn
	for address, port := range entries {
		c, err := dialFrom(p.w.Outside, port, address)
		must(t, err)
		clients = append(clients, c)
	}
	idle, err := dialFrom(p.w.Outside, 20003, "10.99.0.11:81")
	must(t, err)
	defer idle.Close()
	p.t3.Ready = true
	p.set()
	p.w.cutOff(p.h2)
	for _, c := range clients {
		_, err := c.Write([]byte{0})
		must(t, err)
		closeSilently(t, c)
	}
	router, err := netns.Open(p.h1.manager.RouterNamespace())
	must(t, err)
	defer router.Close()
	for address, port := range entries {
		networktest.Eventually(t, func() error { return forgotten(router, port) })
		expectC3FromPort(t, p.w.Outside, port, address)
	}
	if forgotten(router, 20003) == nil {
		t.Error("the router has forgotten an idle connection")
	}
}

// TestAClientThatUsesAPortAgainDoesNotRepeatAFailedAttempt: an attempt that ends with an ICMP error or a timeout leaves its flow
// behind. For example, after a power failure of all hosts, the routers pass connections in a circle until the managers are back.
func TestAClientThatUsesAPortAgainDoesNotRepeatAFailedAttempt(t *testing.T) {
	p := newPublication(t)
	p.only(t, p.t2)
	must(t, p.c2.kernel.Do(func() error {
		return networktest.Nft(t.Context(), "table inet t { chain c { type filter hook input priority 0; meta l4proto tcp reject with icmpx type host-unreachable; }; }")
	}))
	entries := map[string]int{"10.99.0.11:8080": 20001, "10.99.0.12:8080": 20002}
	for address, port := range entries {
		if _, err := dialFrom(p.w.Outside, port, address); !errors.Is(err, unix.EHOSTUNREACH) {
			t.Fatalf("%s: %v, want an unreachable host", address, err)
		}
	}
	p.only(t, p.t3)
	for _, h := range []*host{p.h1, p.h2} {
		router, err := netns.Open(h.manager.RouterNamespace())
		must(t, err)
		for _, port := range entries {
			networktest.Eventually(t, func() error { return forgotten(router, port) })
		}
		router.Close()
	}
	for address, port := range entries {
		expectC3FromPort(t, p.w.Outside, port, address)
	}
}

// resetByC2 opens a connection that leads to port 81 of c2, which resets it.
func (p *publication) resetByC2(t *testing.T, clientPort int, address string) {
	t.Helper()
	var l *net.TCPListener
	must(t, p.c2.kernel.Do(func() (err error) { l, err = net.ListenTCP("tcp", &net.TCPAddr{Port: 81}); return err }))
	defer l.Close()
	client, err := dialFrom(p.w.Outside, clientPort, address)
	must(t, err)
	defer client.Close()
	server, err := l.AcceptTCP()
	must(t, err)
	must(t, errors.Join(server.SetLinger(0), server.Close()))
	if _, err := io.ReadAll(client); !errors.Is(err, unix.ECONNRESET) {
		t.Fatalf("%s: %v, want a reset", address, err)
	}
}

func expectC3FromPort(t *testing.T, from *netns.Namespace, port int, address string) {
	t.Helper()
	c, err := dialFrom(from, port, address)
	must(t, err)
	answer, err := io.ReadAll(c)
	if err = errors.Join(err, c.Close()); !strings.HasPrefix(string(answer), "c3") {
		t.Errorf("%s: answer %q, %v; want one of c3", address, answer, err)
	}
}

// TestTheConnectionsOfAContainerEndIfItsLinkGoesDuringAnUpdate: the update still finds the namespace of the container, but not its route.
func TestTheConnectionsOfAContainerEndIfItsLinkGoesDuringAnUpdate(t *testing.T) {
	p := newPublication(t)
	p.only(t, p.t2)
	const port = 20002
	c, err := dialFrom(p.w.Outside, port, "10.99.0.12:8080")
	must(t, err)
	_, err = io.ReadAll(c)
	must(t, err)
	closeSilently(t, c)
	p.h2.applied()
	p.h2.stop()
	must(t, p.h2.manager.router.Disconnect(networktest.TaskID(p.t2)))
	p.Tasks, p.PortsOnly[2], p.t3.Ready = p.Tasks[1:], true, true
	p.set(p.h2)
	p.h2.applyHere()
	router, err := netns.Open(p.h2.manager.RouterNamespace())
	must(t, err)
	defer router.Close()
	must(t, forgotten(router, port))
}

// TestTheLastContainerCanEndTogetherWithTheRouter: one update finds that the container and the last network are gone.
func TestTheLastContainerCanEndTogetherWithTheRouter(t *testing.T) {
	p := newPair(t, newWire(t))
	p.h1.stop()
	p.h1.applyHere()
	m := p.h1.manager
	must(t, netns.Delete(m.router.TaskNamespace(networktest.TaskID(p.t1))))
	m.SetState(nil, 2)
	must(t, m.reconcile(t.Context()))
	must(t, p.h1.isUntouched())
}

func dialFrom(k *netns.Namespace, port int, address string) (net.Conn, error) {
	return dialFromWithin(k, port, address, networktest.Timeout)
}

func dialFromWithin(k *netns.Namespace, port int, address string, timeout time.Duration) (c net.Conn, err error) {
	err = k.Do(func() error {
		c, err = (&net.Dialer{Timeout: timeout, LocalAddr: &net.TCPAddr{Port: port}, Control: reuseAddress}).Dial("tcp", address)
		return err
	})
	return c, err
}

// closeSilently closes a connection without a packet.
func closeSilently(t *testing.T, c net.Conn) {
	t.Helper()
	raw, err := c.(*net.TCPConn).SyscallConn()
	must(t, err)
	must(t, raw.Control(func(fd uintptr) { err = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_REPAIR, 1) }))
	must(t, errors.Join(err, c.Close()))
}

// forgotten returns an error while the namespace tracks a connection from a client's port.
func forgotten(k *netns.Namespace, port int) error {
	for _, family := range []netlink.InetFamily{netlink.FAMILY_V4, netlink.FAMILY_V6} {
		flows, err := k.ConntrackTableList(netlink.ConntrackTable, family)
		if err != nil {
			return err
		}
		for _, f := range flows {
			if int(f.Forward.SrcPort) == port {
				return fmt.Errorf("the router still tracks %v", f)
			}
		}
	}
	return nil
}
