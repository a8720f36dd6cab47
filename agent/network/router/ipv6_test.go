package router

import (
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/agent/network/netns"
	"github.com/skep-project/skep/agent/network/networktest"
	"github.com/skep-project/skep/agent/network/plan"
	"github.com/skep-project/skep/internal/wait"
)

// advertiseRouter sends the message with which a router gives hosts their default route.
func advertiseRouter(t *testing.T, from *netns.Namespace) {
	t.Helper()
	must(t, from.Do(func() error {
		c, err := net.ListenPacket("ip6:ipv6-icmp", "::")
		if err != nil {
			return err
		}
		defer c.Close()
		raw, err := c.(*net.IPConn).SyscallConn()
		if err != nil {
			return err
		}
		var set error
		err = raw.Control(func(fd uintptr) {
			set = unix.SetsockoptInt(int(fd), unix.IPPROTO_IPV6, unix.IPV6_MULTICAST_HOPS, 255)
		})
		if err := errors.Join(err, set); err != nil {
			return err
		}
		_, err = c.WriteTo([]byte{134, 0, 0, 0, 64, 0, 7, 8, 0, 0, 0, 0, 0, 0, 0, 0}, &net.IPAddr{IP: net.IPv6linklocalallnodes, Zone: "eth0"})
		return err
	}))
}

// TestHostKeepsItsAdvertisedRoute checks that the host stays a host for the routers of its network.
func TestHostKeepsItsAdvertisedRoute(t *testing.T) {
	w := networktest.NewLAN(t)
	k := w.Connect(11)
	dir := t.TempDir()
	must(t, k.Do(func() error { return netns.SetSysctl("ipv6/conf/eth0/accept_ra", "1") }))
	hasRoute := func() error {
		all, err := k.RouteList(nil, netlink.FAMILY_V6)
		if !slices.ContainsFunc(all, func(r netlink.Route) bool { return prefixOf(r.Dst) == plan.AnywhereIPv6 }) {
			return fmt.Errorf("routes: %v, %w; want a default route", all, err)
		}
		return nil
	}
	advertised := func() error {
		advertiseRouter(t, w.Outside)
		wait.Sleep(t.Context(), 10*time.Millisecond)
		return hasRoute()
	}
	networktest.Eventually(t, advertised)
	must(t, k.Do(func() error { return errors.Join(recordForwarding(dir), forwardIPv6(dir)) }))
	must(t, hasRoute())
	must(t, k.Do(func() error {
		links, err := routerOnlyIPv6(dir)
		if !slices.Contains(links, "eth0") {
			return fmt.Errorf("links between which the host forwards nothing: %v, %w; want eth0, too", links, err)
		}
		return nil
	}))
	routes, err := k.RouteList(nil, netlink.FAMILY_V6)
	must(t, err)
	for _, r := range routes {
		if prefixOf(r.Dst) == plan.AnywhereIPv6 {
			must(t, k.RouteDel(&r))
		}
	}
	networktest.Eventually(t, advertised) // it still accepts new ones
	for _, test := range []struct{ eth0, want string }{{"1", "1"}, {"0", "0"}} {
		must(t, k.Do(func() error {
			if err := errors.Join(netns.SetSysctl("ipv6/conf/eth0/forwarding", test.eth0), stopForwardingIPv6(dir)); err != nil {
				return err
			}
			if value, err := netns.Sysctl(forwardingIPv6); value != test.want {
				return fmt.Errorf("forwarding at the end, with %s for eth0: %q, %w; want %s", test.eth0, value, err, test.want)
			}
			return nil
		}))
	}
}

func TestPublishedPortsWorkOnAKernelWithoutIPv6(t *testing.T) {
	l := networktest.NewLAN(t)
	r, host := newTestRouter(t, l)
	r.ipv6Tried = true
	s := networktest.NewSwarm("10.99.0.11")
	networktest.Publish(s.Service("api", s.Network("web", "10.0.1.0/24"), ""), networktest.TCP, 8080, 80)
	updateTo(t, r, s.StateOf(1), 1)
	err := l.Outside.Do(func() error {
		_, err := net.DialTimeout("tcp", "10.99.0.11:8080", networktest.Timeout)
		return err
	})
	if !errors.Is(err, syscall.ECONNREFUSED) {
		t.Errorf("connect to a port without a task: %v; want %v", err, syscall.ECONNREFUSED)
	}
	if stats, err := r.Stats(nil, time.Now()); err != nil || stats.Refused["unavailable"] == 0 {
		t.Errorf("the router has not refused the connection: %v, %v", stats.Refused, err)
	}
	for name, namespace := range map[string]string{"host": networktest.Path(host), "router": r.Namespace()} {
		if err := netns.Do(namespace, func() error { return networktest.Nft(t.Context(), "list table ip6 skep") }); err == nil {
			t.Errorf("the %s has IPv6 rules", name)
		}
	}
	updateTo(t, r, nil, 2)
	must(t, networktest.Untouched(t.Context(), host, r.cfg.RunDir))
}

// TestASlowNftTurnsIPv6OffOnlyForAMoment has no nft at first, in virtual time.
func TestASlowNftTurnsIPv6OffOnlyForAMoment(t *testing.T) {
	networktest.NeedKernel(t)
	path := os.Getenv("PATH")
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		r := &Router{cfg: Config{Log: slog.New(slog.NewTextHandler(&log, nil))}}
		t.Setenv("PATH", "")
		for range 2 {
			if r.supportsIPv6(t.Context()) {
				t.Error("IPv6 works without nft")
			}
			time.Sleep(CheckInterval)
		}
		t.Setenv("PATH", path)
		if !r.supportsIPv6(t.Context()) {
			t.Error("IPv6 stays off after a failure of nft")
		}
		if n := strings.Count(log.String(), "IPv4 only"); n != 1 {
			t.Errorf("logged the failure %d times; want once: %s", n, log.String())
		}
	})
}

// TestIPv6RulesOfAnEarlierProcessAreDeleted has a process that could not use IPv6 itself.
func TestIPv6RulesOfAnEarlierProcessAreDeleted(t *testing.T) {
	r, host := newTestRouter(t, networktest.NewLAN(t))
	s := networktest.NewSwarm("10.99.0.11")
	networktest.Publish(s.Service("api", s.Network("web", "10.0.1.0/24"), ""), networktest.TCP, 8080, 80)
	updateTo(t, r, s.StateOf(1), 1)
	hasTable := func() bool {
		return host.Do(func() error { return networktest.Nft(t.Context(), "list table ip6 skep") }) == nil
	}
	if !hasTable() {
		t.Fatal("the host has no IPv6 rules")
	}
	r.ipv6 = false
	updateTo(t, r, nil, 2)
	if hasTable() {
		t.Error("the host still has IPv6 rules")
	}
	must(t, networktest.Untouched(t.Context(), host, r.cfg.RunDir))
}
