package router

import (
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/agent/network/netns"
	"github.com/skep-project/skep/agent/network/networktest"
	"github.com/skep-project/skep/agent/network/overlay"
	"github.com/skep-project/skep/agent/network/plan"
	"github.com/skep-project/skep/agent/network/state"
)

// TestPacketsToOtherHostsHaveAnAddressOfTheHost includes an address behind NAT, which no link of the host has.
func TestPacketsToOtherHostsHaveAnAddressOfTheHost(t *testing.T) {
	k := kernelOf(networktest.NewLAN(t).Connect(11))
	must(t, k.Activate("lo", netip.MustParsePrefix("10.98.0.1/32")))
	s := &state.State{Peers: map[overlay.Number]netip.Addr{2: netip.MustParseAddr("10.99.0.12")}}
	for advertised, want := range map[string]string{"10.99.0.11": "10.99.0.11", "10.98.0.1": "10.98.0.1", "203.0.113.7": "10.99.0.11"} {
		if u, err := k.findUnderlay(s, netip.MustParseAddr(advertised)); err != nil || u.Address.String() != want {
			t.Errorf("a host that advertises %s sends from %s, %v; want %s", advertised, u.Address, err, want)
		}
	}
	if u, err := k.findUnderlay(s, netip.Addr{}); err != nil || u.Address.String() != "10.99.0.11" {
		t.Errorf("a host that advertises no IPv4 address sends from %s, %v; want 10.99.0.11", u.Address, err)
	}
	link, err := k.LinkByName("eth0")
	must(t, err)
	must(t, k.AddrDel(link, &netlink.Addr{IPNet: netns.IPNet(netip.MustParsePrefix("10.99.0.11/24"))}))
	if u, err := k.findUnderlay(s, netip.MustParseAddr("10.99.0.11")); err != nil || u.Address.String() != "10.99.0.11" {
		t.Errorf("a host that has lost its address sends from %s, %v; want 10.99.0.11", u.Address, err)
	}
}

func TestHostRoutesAreTheLargestNetworksThatTheHostReaches(t *testing.T) {
	k := networktest.NewLAN(t).Connect(11) // in 10.99.0.0/24
	link, err := k.LinkByName("eth0")
	must(t, err)
	add := func(destination string, kind int) {
		r := &netlink.Route{Dst: netns.IPNet(netip.MustParsePrefix(destination)), Type: kind}
		if kind == unix.RTN_UNICAST {
			r.LinkIndex = link.Attrs().Index
		}
		must(t, k.RouteAdd(r))
	}
	for _, destination := range []string{"0.0.0.0/1", "169.254.0.0/16", "192.168.7.0/24", "10.0.0.0/8"} {
		add(destination, unix.RTN_UNICAST)
	}
	add("172.16.0.0/12", unix.RTN_UNREACHABLE)
	must(t, k.RouteAdd(&netlink.Route{Dst: netns.IPNet(netip.MustParsePrefix("10.52.0.0/25")), LinkIndex: link.Attrs().Index, Table: 52}))
	if got, err := hostRoutes(k.Handle); err != nil || !slices.Equal(got, []string{"10.0.0.0/8", "10.99.0.0/24", "192.168.7.0/24", "10.52.0.0/25"}) {
		t.Errorf("routes %v, %v; want those to networks, the largest first", got, err)
	}
	for i := range maxHostRoutes {
		add(fmt.Sprintf("10.98.0.%d/32", i), unix.RTN_UNICAST)
		add(fmt.Sprintf("100.%d.0.0/16", 64+i), unix.RTN_UNICAST)
	}
	if got, err := hostRoutes(k.Handle); err != nil || len(got) != maxHostRoutes || got[2] != "192.168.7.0/24" {
		t.Errorf("%d routes, %v, %v; want the %d largest private ones", len(got), got, err, maxHostRoutes)
	}
}

// TestAHostForwardsPacketsWhileItsLinksChange has a link that disappears after the daemon has listed the links.
func TestAHostForwardsPacketsWhileItsLinksChange(t *testing.T) {
	k := networktest.NewLAN(t).Connect(11)
	must(t, k.Do(func() error {
		f, err := readForwarding([]string{"gone", "eth0"})
		if err != nil {
			return err
		}
		if err := forward(append([]string{"gone"}, f.closed...)); err != nil {
			return err
		}
		if value, err := netns.Sysctl(forwardingOf("eth0")); err != nil || value != forContainers {
			t.Errorf("forwarding of the other link is %q, %v; want 2", value, err)
		}
		return nil
	}))
}

func TestAProcessThatLosesItsPortIsLoggedOnce(t *testing.T) {
	host := networktest.NewLAN(t).Outside
	var log strings.Builder
	r := Router{cfg: Config{HostNamespace: networktest.Path(host), Log: slog.New(slog.NewTextHandler(&log, nil))}}
	rules, now := plan.Ruleset{Elements: map[plan.Element]string{{Set: "ports", Key: state.NodePort{Protocol: "tcp", Number: 8080}.String()}: ""}}, time.Now()
	expect := func(when string, want int) {
		t.Helper()
		now = now.Add(CheckInterval)
		r.logListeners(t.Context(), rules, now)
		if got := strings.Count(log.String(), "listens on port 8080/tcp, but containers get the connections"); got != want {
			t.Errorf("%s, the log names it %d times, want %d:\n%s", when, got, want, log.String())
		}
	}
	var listener net.Listener
	listen := func() {
		must(t, host.Do(func() (err error) {
			listener, err = net.Listen("tcp4", ":8080")
			return err
		}))
		t.Cleanup(func() { listener.Close() })
	}
	expect("without a process", 0)
	listen()
	expect("after a process has started", 1)
	expect("while it runs", 1)
	must(t, listener.Close())
	expect("after it has ended", 1)
	listen()
	expect("after another one has started", 2)
}
