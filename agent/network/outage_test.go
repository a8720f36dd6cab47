package network

import (
	"errors"
	"fmt"
	"io"
	"net"
	"syscall"
	"testing"
	"time"

	"github.com/skep-project/skep/agent/network/networktest"
	"github.com/skep-project/skep/agent/network/overlay"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// awaitLost waits until a host has lost a node, and calls each with all verdicts on the way.
func (h *host) awaitLost(n overlay.Number, each func(outages)) {
	h.t.Helper()
	networktest.Eventually(h.t, func() error {
		silent := h.manager.silentNodes()
		if each(silent); !silent[n].Lost {
			return fmt.Errorf("node %d is not lost", n)
		}
		return nil
	})
}

// TestManyDeadHostsDoNotSilenceALiveOne has requests that wait for the hardware addresses of dead hosts. They fill their socket.
func TestManyDeadHostsDoNotSilenceALiveOne(t *testing.T) {
	w := newWire(t)
	b := newBalanced(t, w, modelv1.DataPathEncryption_DATA_PATH_ENCRYPTION_OFF)
	b.awaitNodes(t, 2, 0)
	for n := uint32(100); n < 120; n++ {
		b.Hosts[n] = fmt.Sprint("10.99.0.", n)
		b.Task(n, b.Services[0], b.Networks[0], fmt.Sprint("10.0.1.", n))
	}
	b.h1.set(b.Swarm, 2)
	b.h1.applied()
	w.cutOff(b.h3)
	b.h1.awaitLost(3, func(silent outages) {
		if _, is := silent[2]; is {
			t.Fatal("the live host is silent")
		}
	})
}

// TestAKeyChangeWithoutManagersResetsNothing loses the first handshake with the new key. A third host fails as a clock: when it
// is lost, the second one has been silent for longer.
func TestAKeyChangeWithoutManagersResetsNothing(t *testing.T) {
	w := newWire(t)
	b := newBalanced(t, w, networktest.WireGuardOn)
	local := b.Task(1, b.Services[0], b.Networks[0], "10.0.1.21")
	p := &pair{Swarm: b.Swarm, h1: b.h1, h2: b.h2}
	p.offerKey(t, 102)
	c1 := b.h1.attach("c1", local)
	for _, h := range []*host{b.h1, b.h2} {
		(&balanced{h1: h}).awaitNodes(t, 2, 0)
		h.applied()
	}
	open := []connection{dial(t, c1, "10.0.1.12:81", b.c2), dial(t, b.c2, "10.0.1.21:81", c1)}
	nft := func(commands string) {
		must(t, b.h1.kernel.Do(func() error { return networktest.Nft(t.Context(), commands) }))
	}
	nft("table ip cut { chain incoming { type filter hook input priority 0; ip saddr 10.99.0.12 drop; }; }")
	p.useKey(t)
	b.awaitNodes(t, 1, 1)
	w.cutOff(b.h3)
	b.h1.awaitLost(3, func(outages) {})
	for _, c := range open {
		_, err := c.client.Write([]byte{0})
		must(t, err)
	}
	nft("delete table ip cut")
	for _, c := range open {
		_, err := c.client.Write([]byte{0})
		must(t, err)
		c.exchange(t, 10)
	}
}

func TestARestartOfTheTunnelProcessResetsNothing(t *testing.T) {
	w := newWire(t)
	w.tunnelOnly = map[uint32]bool{3: true}
	b := newBalanced(t, w, networktest.WireGuardOn)
	b.awaitNodes(t, 2, 0)
	open := dial(t, b.client, "10.0.1.13:81", b.c3)
	b.h3.tunnel.withoutProcess(func() { b.awaitNodes(t, 1, 1) })
	open.exchange(t, 10)
}

func TestBusyConnectionsThroughAPortOfATeamAreReset(t *testing.T) {
	w := newWire(t)
	s := networktest.NewSwarm("10.99.0.11", "10.99.0.12", "10.99.0.13")
	b := &balanced{Swarm: s, h1: w.host(1), h2: w.host(2), h3: w.host(3)}
	s.ResetAfter, s.PortsOnly = 2*time.Second, map[uint32]bool{1: true}
	web := s.Network("web", "10.0.1.0/24")
	api := s.Service("api", web, "10.0.1.2")
	networktest.Publish(api, networktest.TCP, 8080, 81)
	s.Team(api)
	t2, t3 := s.Task(2, api, web, "10.0.1.12"), s.Task(3, api, web, "10.0.1.13")
	t2.Ready = false
	for _, h := range []*host{b.h1, b.h2, b.h3} {
		h.set(s, 1)
		h.applied()
	}
	var l net.Listener
	must(t, b.h3.attach("c3", t3).kernel.Do(func() (err error) { l, err = net.Listen("tcp", ":81"); return err }))
	defer l.Close()
	b.awaitNodes(t, 2, 0)
	var open []net.Conn
	for _, address := range []string{"10.99.0.11:8080", "[fd99::11]:8080"} {
		c, err := dialFrom(w.Outside, 0, address)
		must(t, err)
		defer c.Close()
		open = append(open, c)
	}
	t2.Ready = true
	b.h1.set(s, 2)
	w.cutOff(b.h3)
	for _, c := range open {
		_, err := c.Write([]byte{0})
		must(t, errors.Join(err, c.SetDeadline(time.Now().Add(networktest.Timeout))))
		if _, err := io.ReadAll(c); !errors.Is(err, syscall.ECONNRESET) {
			t.Errorf("%s: %v, want a reset", c.RemoteAddr(), err)
		}
	}
}
