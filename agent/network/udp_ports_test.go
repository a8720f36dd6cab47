package network

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"testing"

	"github.com/skep-project/skep/agent/network/netns"
	"github.com/skep-project/skep/agent/network/networktest"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// answersSoon waits until a UDP client gets an answer; "" is a refusal.
func answersSoon(t *testing.T, ask func() (string, error), want string) {
	t.Helper()
	networktest.Eventually(t, func() error {
		if got, err := ask(); got != want {
			return fmt.Errorf("answer %q, %w; want %q", got, err, want)
		}
		return nil
	})
}

// unpublishUDP removes the UDP ports of a service.
func unpublishUDP(svc *dispatchv1.NetworkService) {
	svc.Ports = slices.DeleteFunc(slices.Clone(svc.GetPorts()), func(p *modelv1.PublishedPort) bool { return p.GetProtocol() == networktest.UDP })
}

// whileStopped makes a change that the host finds when its daemon starts again.
func (p *publication) whileStopped(h *host, change func()) {
	h.applied()
	h.stop()
	change()
	h.start()
	p.set()
}

// TestUDPClientsFollowTheirPort: the clients keep their source ports, and all tasks stay ready.
func TestUDPClientsFollowTheirPort(t *testing.T) {
	p := newPublication(t)
	blue, green := p.Services[0], p.Service("green", p.Networks[0], "")
	networktest.Publish(green, networktest.TCP, 8085, 80)
	task := p.Task(3, green, p.Networks[0], "10.0.1.30")
	p.only(t, p.t2)
	serveUDP(t, p.c2)
	serveUDPAt(t, testContainer{kernel: p.c2.kernel, name: "port 54"}, ":54")
	serveUDP(t, p.h3.attach("green", task))
	clients := []func() (string, error){p.udpClient(t, "10.99.0.11:5353"), p.udpClient(t, "10.99.0.12:5353"), p.udpClient(t, "[fd99::11]:5353")}
	publish := func(svc *dispatchv1.NetworkService, target uint32) {
		unpublishUDP(blue)
		unpublishUDP(green)
		networktest.Publish(svc, networktest.UDP, 5353, target)
	}
	for _, step := range []struct {
		name, want string
		change     func()
	}{
		{"at first", "c2", func() {}},
		{"to another target", "port 54", func() { publish(blue, 54) }},
		{"to another service", "green", func() { publish(green, 53) }},
		{"to nowhere", "", func() { unpublishUDP(green) }},
		{"back", "c2", func() { publish(blue, 53) }},
		{"while the daemon is stopped", "green", func() { p.whileStopped(p.h1, func() { publish(green, 53) }) }},
	} {
		step.change()
		p.set()
		t.Run(step.name, func(t *testing.T) {
			for _, ask := range clients {
				answersSoon(t, ask, step.want)
			}
		})
	}
}

func TestUDPFlowsOutliveChangesOfOtherPortsAndTheDaemon(t *testing.T) {
	p := newPublication(t)
	p.only(t, p.t2)
	serveUDP(t, p.c2)
	ports := map[int]string{20001: "10.99.0.11:5353", 20002: "[fd99::11]:5353"}
	for port, address := range ports {
		answersSoon(t, askOverUDP(dialUDPFrom(t, p.w.Outside, port, address)), "c2")
	}
	networktest.Publish(p.Services[0], networktest.UDP, 5454, 53)
	p.set()
	const ofHost = 5353 // the kernel can choose a published port as the source port of a process
	_, err := dialUDPFrom(t, p.h1.kernel, ofHost, "10.99.0.200:53").Write([]byte("?"))
	must(t, err)
	p.whileStopped(p.h1, func() {})
	p.h1.applied()
	p.h1.stop()
	p.Services[0].Ports = p.Services[0].GetPorts()[:3]
	p.set(p.h1)
	p.h1.applyHere()
	if forgotten(p.h1.kernel, ofHost) == nil {
		t.Error("the host has forgotten the flow of its process")
	}
	router, err := netns.Open(p.h1.manager.RouterNamespace())
	must(t, err)
	defer router.Close()
	for port, address := range ports {
		if forgotten(p.h1.kernel, port) == nil || forgotten(router, port) == nil {
			t.Errorf("the host or the router has forgotten the client of %s", address)
		}
	}
}

func TestAProcessOfTheHostGetsTheUDPClientsOfAFormerPort(t *testing.T) {
	for name, change := range map[string]func(*publication){
		"the port is removed":         func(p *publication) { unpublishUDP(p.Services[0]); p.set() },
		"while the daemon is stopped": func(p *publication) { p.whileStopped(p.h1, func() { unpublishUDP(p.Services[0]) }) },
		"the router is removed":       func(p *publication) { p.h1.manager.SetState(nil, p.index+1) },
	} {
		t.Run(name, func(t *testing.T) {
			p := newPublication(t)
			p.only(t, p.t2)
			serveUDP(t, p.c2)
			const otherNAT = "table ip other { chain outgoing { type nat hook postrouting priority srcnat; ip saddr 192.0.2.0/24 masquerade; }; }"
			must(t, p.h1.kernel.Do(func() error { return networktest.Nft(t.Context(), otherNAT) })) // the kernel continues to translate
			ask := p.udpClient(t, "10.99.0.11:5353")
			answersSoon(t, ask, "c2")
			serveUDPAt(t, testContainer{kernel: p.h1.kernel, name: "host"}, ":5353")
			change(p)
			answersSoon(t, ask, "host")
		})
	}
}

// TestLateAnswersDoNotKeepAFormerPort: the container sends all the time while its port is removed.
func TestLateAnswersDoNotKeepAFormerPort(t *testing.T) {
	p := newPublication(t)
	p.only(t, p.t2)
	const client, address = 20001, "10.99.0.12:5353"
	first, server := dialUDPFrom(t, p.w.Outside, client, address), dialUDPFrom(t, p.c2.kernel, 53, fmt.Sprint(networktest.Outside, ":", client))
	_, err := first.Write([]byte("?"))
	must(t, err)
	answersSoon(t, func() (string, error) { return readUDP(server) }, "?")
	ctx, stop := context.WithCancel(t.Context())
	var sending sync.WaitGroup
	sending.Go(func() {
		for ctx.Err() == nil {
			_, _ = server.Write([]byte("c2"))
		}
	})
	defer sending.Wait()
	defer stop()
	unpublishUDP(p.Services[0])
	p.h2.stop()
	p.set(p.h2)
	p.h2.applyHere()
	must(t, first.Close())
	serveUDPAt(t, testContainer{kernel: p.h2.kernel, name: "host"}, ":5353")
	answersSoon(t, askOverUDP(dialUDPFrom(t, p.w.Outside, client, address)), "host")
}

func TestANewUDPPortGetsTheClientsOfAFormerProcess(t *testing.T) {
	p := newPublication(t)
	p.only(t, p.t2)
	serveUDP(t, p.c2)
	peer := peerOfFormerProcess(t, p.h1)
	local := udpClientIn(t, p.h1.kernel, "127.0.1.1:5060") // the address of a Debian host's name
	answersSoon(t, local, "")
	networktest.Publish(p.Services[0], networktest.UDP, 5060, 53)
	p.set()
	answersSoon(t, peer, "c2")
	answersSoon(t, local, "c2")
}

func TestTheFirstPortOfAHostGetsTheClientsOfAFormerProcess(t *testing.T) {
	w := newWire(t)
	h := w.host(1)
	const tracking = "table ip other { chain input { type filter hook input priority filter; ct state new accept; }; }"
	must(t, h.kernel.Do(func() error { return networktest.Nft(t.Context(), tracking) }))
	peer := peerOfFormerProcess(t, h)
	s := networktest.NewSwarm("10.99.0.11")
	web := s.Network("web", "10.0.1.0/24")
	phone := s.Service("phone", web, "")
	networktest.Publish(phone, networktest.UDP, 5060, 53)
	task := s.Task(1, phone, web, "10.0.1.11")
	h.set(s, 1)
	serveUDP(t, h.attach("c1", task))
	answersSoon(t, peer, "c1")
}

// peerOfFormerProcess returns a client outside to which a process of host 1 has sent first, from port 5060. That process has ended.
func peerOfFormerProcess(t *testing.T, h *host) func() (string, error) {
	t.Helper()
	former, peer := dialUDPFrom(t, h.kernel, 5060, "10.99.0.200:5060"), askOverUDP(dialUDPFrom(t, h.wire.Outside, 5060, "10.99.0.11:5060"))
	_, err := former.Write([]byte("first"))
	must(t, errors.Join(err, former.Close()))
	answersSoon(t, peer, "first")
	return peer
}

// dialUDPFrom returns a socket that is open until the test ends. With port 0, the kernel chooses one.
func dialUDPFrom(t *testing.T, from *netns.Namespace, port int, address string) (c net.Conn) {
	t.Helper()
	must(t, from.Do(func() (err error) {
		c, err = (&net.Dialer{LocalAddr: &net.UDPAddr{Port: port}}).Dial("udp", address)
		return err
	}))
	t.Cleanup(func() { c.Close() })
	return c
}
