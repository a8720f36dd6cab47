package network

import (
	"errors"
	"fmt"
	"net"
	"strings"
	"syscall"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/agent/network/networktest"
)

// wantAnswer checks who answers a connection. An empty name means that the connection is refused.
func wantAnswer(t *testing.T, from testContainer, address, name string) {
	t.Helper()
	answer, err := get(from.kernel, address)
	if got, _, _ := strings.Cut(answer, " "); got != name || name == "" && !errors.Is(err, syscall.ECONNREFUSED) {
		t.Errorf("%s connects to %s: %q, %v; want %q", from.name, address, answer, err, name)
	}
}

func TestOnlyInterchangeableTasksAnswerForEachOtherAndNeverToTheirOwnService(t *testing.T) {
	w := newWire(t)
	h1, h2 := w.host(1), w.host(2)
	s := networktest.NewSwarm("10.99.0.11", "10.99.0.12")
	back := s.Network("back", "10.0.1.0/24")
	back.Ipv6 = true
	db, app := s.Service("db", back, "10.0.1.2"), s.Service("app", back, "10.0.1.3")
	old := s.Task(1, db, back, "10.0.1.11")
	near, far := s.Task(1, db, back, "10.0.1.12"), s.Task(2, db, back, "10.0.1.13")
	far.Ready = false
	nearApp, farApp := s.Task(1, app, back, "10.0.1.21"), s.Task(2, app, back, "10.0.1.22")
	h1.set(s, 1)
	h2.set(s, 1)
	h1.attach("old", old).stop()
	members := []testContainer{h1.attach("near", near), h2.attach("far", far)}
	clients := []testContainer{h1.attach("nearApp", nearApp), h2.attach("farApp", farApp)}
	awaitContact(h1, h2)
	old.Ready, old.Stopping = false, true
	for i, successor := range []string{"near", ""} {
		old.Distinct = successor == ""
		h1.set(s, uint64(2+i))
		h1.applied()
		for _, address := range []string{"10.0.1.11", "[fd79:3125:81da::a00:10b]:80"} {
			for j := range clients {
				wantAnswer(t, clients[j], address, successor)
				wantAnswer(t, members[j], address, "")
			}
		}
	}
}

// Each node takes the task of the other one for ready, as after a power failure.
func TestAConnectionIsPassedOnOnlyOnce(t *testing.T) {
	w := newWire(t)
	h1, h2 := w.host(1), w.host(2)
	s := networktest.NewSwarm("10.99.0.11", "10.99.0.12")
	back := s.Network("back", "10.0.1.0/24")
	web := s.Service("web", back, "10.0.1.2")
	networktest.Publish(web, networktest.UDP, 8080, 80)
	s.Task(1, web, back, "10.0.1.11")
	s.Task(2, web, back, "10.0.1.12")
	h1.set(s, 1)
	h2.set(s, 1)
	awaitContact(h1, h2)
	err := w.ConnectHost(9).Do(func() error {
		c, err := net.Dial("udp", "10.99.0.11:8080")
		if err != nil {
			return err
		}
		defer c.Close()
		_, err = c.Write([]byte{1})
		if err := errors.Join(err, c.SetDeadline(time.Now().Add(3*time.Second))); err != nil {
			return err
		}
		_, err = c.Read(make([]byte, 1))
		return err
	})
	if !errors.Is(err, syscall.ECONNREFUSED) {
		t.Errorf("a datagram to the port: %v, want a refusal", err)
	}
	if flows := h2.manager.Stats().Router.Connections.Tracked; flows > 3 { // each round has its own; the others are pings
		t.Errorf("the second router has %d flows", flows)
	}
}

func TestAStoredStateSendsNoConnectionsToANodeThatHasNeverAnswered(t *testing.T) {
	w := newWire(t)
	h := w.host(1)
	s := networktest.NewSwarm("10.99.0.11", "10.99.0.12")
	back := s.Network("back", "10.0.1.0/24")
	web := s.Service("web", back, "10.0.1.2")
	networktest.Publish(web, networktest.TCP, 8080, 80)
	s.Task(2, web, back, "10.0.1.12")
	h.manager.Restore(proto.CloneOf(s.StateOf(1)), 1)
	outside := w.ConnectHost(9)
	networktest.Eventually(t, func() error {
		if _, err := get(outside, "10.99.0.11:8080"); !errors.Is(err, syscall.ECONNREFUSED) || !h.manager.silentNodes()[2].Stale {
			return fmt.Errorf("a connection to the port: %w", err)
		}
		return nil
	})
	h.set(s, 2)
	networktest.Eventually(t, func() error {
		if h.manager.silentNodes()[2].Stale {
			return errors.New("the last task is still avoided, although a manager has confirmed it")
		}
		return nil
	})
}
