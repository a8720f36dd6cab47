package network

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"sync"
	"syscall"
	"testing"

	"github.com/vishvananda/netlink"

	"github.com/skep-project/skep/agent/network/floating"
	"github.com/skep-project/skep/agent/network/netns"
	"github.com/skep-project/skep/agent/network/networktest"
	"github.com/skep-project/skep/agent/network/state"
)

// keepFloating runs the Keeper of each host until its Manager stops. A Keeper waits on a socket, which would stop virtual time.
func keepFloating(hosts ...*host) {
	for _, h := range hosts {
		ctx, cancel := context.WithCancel(h.t.Context())
		keeper, stop := h.manager.Floating(), h.stop
		var running sync.WaitGroup
		running.Go(func() { keeper.Run(ctx) })
		h.stop = func() {
			cancel()
			running.Wait()
			stop()
		}
	}
}

// expectOnlyPublished waits until port 8080 answers at an address, and port 2377 is refused.
func expectOnlyPublished(t *testing.T, from *netns.Namespace, address string) {
	t.Helper()
	networktest.Eventually(t, func() error {
		if _, err := get(from, net.JoinHostPort(address, "2377")); !errors.Is(err, syscall.ECONNREFUSED) {
			return fmt.Errorf("port 2377 of %s: %w; want a refusal", address, err)
		}
		_, err := get(from, net.JoinHostPort(address, "8080"))
		return err
	})
}

func TestEveryNodeServesOnlyThePublishedPortsAtAFloatingAddress(t *testing.T) {
	p := newPublication(t)
	keepFloating(p.h1, p.h2, p.h3)
	must(t, p.h1.kernel.Do(func() error {
		l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", ":2377")
		if err == nil {
			t.Cleanup(func() { l.Close() })
		}
		return err
	}))
	p.Floating = map[string][]uint32{"10.99.0.100": {1}, "fd99::100": {1}}
	p.set()
	for address, other := range map[string]string{"10.99.0.100": "10.99.0.12", "fd99::100": "fd99::12"} {
		for _, from := range []*netns.Namespace{p.w.Outside, p.h1.kernel, p.h2.kernel} {
			expectOnlyPublished(t, from, address)
		}
		must(t, p.w.Outside.RouteAdd(&netlink.Route{Dst: netns.IPNet(singleIP(netip.MustParseAddr(address))), Gw: net.ParseIP(other)}))
		expectOnlyPublished(t, p.w.Outside, address)
	}
	expectOnlyPublished(t, p.c2.kernel, "10.99.0.100")
}

func TestAFloatingAddressNeedsNoServiceAndLeavesNothingBehind(t *testing.T) {
	w := newWire(t)
	h, s := w.host(1), networktest.NewSwarm("10.99.0.11")
	keepFloating(h)
	s.Floating = map[string][]uint32{"10.99.0.100": {1}, "fd99::100": {1}}
	h.set(s, 1)
	h.awaitFloating(2)
	s.Floating = nil
	h.set(s, 2)
	h.awaitFloating(0)
	networktest.Eventually(t, h.isUntouched)
}

func TestANodeIsIsolatedIfItsOwnDataPathIsTheLikelyFault(t *testing.T) {
	s := networktest.NewSwarm("10.99.0.11", "10.99.0.12", "10.99.0.13")
	s.Floating = map[string][]uint32{"10.99.0.100": {1, 2}}
	web := s.Network("web", "10.0.1.0/24")
	api := s.Service("api", web, "")
	networktest.Publish(api, networktest.TCP, 8080, 80)
	s.Task(2, api, web, "10.0.1.12")
	for name, c := range map[string]struct {
		node   uint32
		peers  int
		silent outages
		want   bool
	}{
		"both peers are lost":            {2, 2, outages{1: {Lost: true}, 3: {Lost: true}}, true},
		"one is only silent":             {2, 2, outages{1: {Lost: true}, 3: {}}, false},
		"one answers":                    {2, 2, outages{1: {Lost: true}}, false},
		"the only peer is lost":          {2, 1, outages{1: {Lost: true}}, false},
		"the only peer has all tasks":    {1, 1, outages{2: {Lost: true}}, true},
		"no other node has a known task": {1, 0, nil, false},
	} {
		parsed, err := state.Parse(s.StateOf(c.node), nil, false)
		must(t, err)
		if got := isIsolated(parsed, c.peers, c.silent); got != c.want {
			t.Errorf("%s: got %t, want %t", name, got, c.want)
		}
	}
}

func TestEarlyUDPClientsOfAFloatingAddressGetAnswers(t *testing.T) {
	p := newPublication(t)
	keepFloating(p.h1, p.h2, p.h3)
	p.only(t, p.t2)
	serveUDP(t, p.c2)
	beforeAddress := udpClientIn(t, p.h1.kernel, "10.99.0.100:5353")
	answersSoon(t, beforeAddress, "")
	p.Floating = map[string][]uint32{"10.99.0.100": {1}}
	p.set()
	t.Run("before the address", func(t *testing.T) { answersSoon(t, beforeAddress, "c2") })

	p.h3.applied()
	beforePort := udpClientIn(t, p.h3.kernel, "10.99.0.100:5454")
	answersSoon(t, beforePort, "")
	networktest.Publish(p.Services[0], networktest.UDP, 5454, 53)
	p.set()
	answersSoon(t, beforePort, "c2")
	p.h3.applied()
	p.Floating["10.99.0.100"] = []uint32{3}
	p.set()
	p.h3.awaitFloating(1)
	t.Run("before the port, on the next holder", func(t *testing.T) { answersSoon(t, beforePort, "c2") })
}

// awaitFloating waits until the host has a number of floating addresses.
func (h *host) awaitFloating(want int) {
	h.t.Helper()
	networktest.Eventually(h.t, func() error {
		all, err := h.kernel.AddrList(nil, netlink.FAMILY_ALL)
		if all = slices.DeleteFunc(all, func(a netlink.Addr) bool { return !floating.IsFloating(a) }); len(all) != want {
			return fmt.Errorf("the host has %v, want %d floating addresses", all, want)
		}
		return err
	})
}

func TestAFloatingAddressRefusesThePortsThatOtherProgramsTranslate(t *testing.T) {
	p := newPublication(t)
	keepFloating(p.h1, p.h2, p.h3)
	serveOn(t, p.h1.kernel, "other", "10.99.0.11:99")
	const likeDocker = `table ip other { chain incoming { type nat hook prerouting priority dstnat;
		fib daddr type local tcp dport 2377 dnat to 10.99.0.11:99; }; }`
	must(t, p.h1.kernel.Do(func() error { return networktest.Nft(t.Context(), likeDocker) }))
	p.Floating = map[string][]uint32{"10.99.0.100": {1}}
	p.set()
	expectOnlyPublished(t, p.w.Outside, "10.99.0.100")
}

func TestAnOldCopyTakesNoFloatingAddressWithoutRules(t *testing.T) {
	p := newPublication(t)
	keepFloating(p.h1, p.h2, p.h3)
	p.Floating = map[string][]uint32{"10.99.0.100": {1}, "10.99.0.101": {1}, "fd99::100": {2, 3, 1}}
	old := p.StateOf(1)
	p.Floating = map[string][]uint32{"10.99.0.100": {1}, "fd99::100": nil}
	p.set()
	p.h1.awaitFloating(1)
	p.h1.stop()
	p.h1.start()
	keepFloating(p.h1)
	p.h1.manager.Restore(old, 0)
	expectOnlyPublished(t, p.w.Outside, "fd99::100") // with its rank, this takeover would be the later one
	expectOnlyPublished(t, p.w.Outside, "10.99.0.100")
	p.h1.awaitFloating(2)
	p.h1.manager.SetState(old, p.index+1)
	expectOnlyPublished(t, p.w.Outside, "10.99.0.101")
	p.h1.awaitFloating(3)
}
