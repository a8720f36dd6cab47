package network

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/vishvananda/netlink"

	"github.com/skep-project/skep/agent/network/netns"
	"github.com/skep-project/skep/agent/network/networktest"
)

// addLink connects a new machine with the address 10.98.N.2 to the link ethN of the host. The link has no address.
func (h *host) addLink(n int) (machine *netns.Namespace) {
	t := h.t
	t.Helper()
	machine = networktest.NewNamespace(t)
	veth := netlink.NewVeth(netlink.NewLinkAttrs())
	veth.Name, veth.PeerName, veth.PeerNamespace = fmt.Sprint("eth", n), "eth0", machine.FD()
	must(t, h.kernel.LinkAdd(veth))
	must(t, h.kernel.Activate(veth.Name, netip.Prefix{}))
	must(t, machine.Activate("eth0", netip.MustParsePrefix(fmt.Sprintf("10.98.%d.2/24", n))))
	link, err := machine.LinkByName("eth0")
	must(t, err)
	must(t, machine.RouteAdd(&netlink.Route{LinkIndex: link.Attrs().Index, Dst: netns.IPNet(netip.MustParsePrefix("10.0.0.0/8")), Scope: netlink.SCOPE_LINK}))
	serve(t, machine, veth.Name)
	return machine
}

// addNetwork is addLink with the address 10.98.N.1 for the host, which is the gateway of the machine.
func (h *host) addNetwork(n int) (machine *netns.Namespace) {
	h.t.Helper()
	machine = h.addLink(n)
	gateway := netip.MustParsePrefix(fmt.Sprintf("10.98.%d.1/24", n))
	must(h.t, h.kernel.Activate(fmt.Sprint("eth", n), gateway))
	must(h.t, machine.RouteReplace(&netlink.Route{Dst: netns.IPNet(netip.MustParsePrefix("10.0.0.0/8")), Gw: gateway.Addr().AsSlice()}))
	return machine
}

// TestContainersReachMachinesBehindEachLinkOfTheHost adds the links to a host that runs containers and publishes no port.
func TestContainersReachMachinesBehindEachLinkOfTheHost(t *testing.T) {
	p := newPair(t, newWire(t))
	p.h1.stop() // the test compares all objects itself
	p.h1.applyHere()
	p.h1.addNetwork(1)
	if !p.h1.manager.router.Differs() {
		t.Error("the new link is not noticed")
	}
	want := "api on node 1 cannot reach 10.98.1.2: the setting /proc/sys/net/ipv4/conf/eth1/forwarding of the host is 0 instead of 2"
	if got := faultsFrom(t, p.h1.manager, "api", "10.98.1.2"); got != want {
		t.Errorf("before the update: %q; want %q", got, want)
	}
	p.h1.applyHere()
	expect(t, p.c1, "10.98.1.2", "eth1 saw 10.98.1.1")

	// The link of a VPN can have no address, and its routes in a table of their own.
	const table = 52
	p.h1.addLink(2)
	link, err := p.h1.kernel.LinkByName("eth2")
	must(t, err)
	rule := netlink.NewRule()
	rule.Table = table
	must(t, p.h1.kernel.RuleAdd(rule))
	must(t, p.h1.kernel.RouteAdd(&netlink.Route{Dst: netns.IPNet(netip.MustParsePrefix("10.98.2.0/24")), LinkIndex: link.Attrs().Index, Table: table}))
	p.h1.applyHere()
	expect(t, p.c1, "10.98.2.2", "eth2 saw 10.99.0.11")
}

// TestTheHostBecomesNoRouterBetweenItsLinks has two links that forward packets only for the daemon, and eth3, on which another
// program forwards them.
func TestTheHostBecomesNoRouterBetweenItsLinks(t *testing.T) {
	p := newPair(t, newWire(t))
	p.h1.stop() // the test compares all objects itself
	first, third := p.h1.addNetwork(1), p.h1.addNetwork(3)
	p.h1.addNetwork(2)
	must(t, p.h1.kernel.Do(func() error { return netns.SetSysctl("ipv4/conf/eth3/forwarding", "1") }))
	p.h1.applyHere()
	for _, to := range []string{"10.98.2.2:53", "10.98.3.2:53"} {
		before := dropped(t, p.h1.kernel, "ip", "forward")
		must(t, first.Do(func() error {
			c, err := net.Dial("udp4", to)
			if err != nil {
				return err
			}
			_, err = c.Write([]byte("x"))
			return errors.Join(err, c.Close())
		}))
		networktest.Eventually(t, func() error {
			if dropped(t, p.h1.kernel, "ip", "forward") == before {
				return fmt.Errorf("the host has not dropped the packet to %s", to)
			}
			return nil
		})
	}
	expect(t, testContainer{kernel: third, name: "the machine of the other program"}, "10.98.1.2", "eth1 saw 10.98.3.2")
}

func TestTheOperatorCanRouteWithALinkThatHasTheNameOfAFormerOne(t *testing.T) {
	p := newPair(t, newWire(t))
	p.h1.stop() // the test compares all objects itself
	p.h1.addNetwork(1)
	p.h1.addNetwork(2)
	p.h1.applyHere()
	link, err := p.h1.kernel.LinkByName("eth2")
	must(t, err)
	must(t, p.h1.kernel.LinkDel(link))
	if !p.h1.manager.router.Differs() {
		t.Error("the end of the link is not noticed")
	}
	p.h1.applyHere()
	machine := p.h1.addNetwork(2)
	must(t, p.h1.kernel.Do(func() error { return netns.SetSysctl("ipv4/conf/eth2/forwarding", "1") }))
	p.h1.applyHere()
	expect(t, testContainer{kernel: machine, name: "the machine of the operator"}, "10.98.1.2", "eth1 saw 10.98.2.2")
}

func TestTheOperatorCanRouteWithLinksThatTheDaemonHasOpened(t *testing.T) {
	p := newPair(t, newWire(t))
	p.h1.stop() // the test compares all objects itself
	p.h1.addNetwork(1)
	machine := testContainer{kernel: p.h1.addNetwork(2), name: "the machine of the operator"}
	p.h1.applyHere()
	for _, link := range []string{"eth1", "eth2"} {
		must(t, p.h1.kernel.Do(func() error { return netns.SetSysctl("ipv4/conf/"+link+"/forwarding", "1") }))
	}
	if !p.h1.manager.router.Differs() {
		t.Error("the operator's settings are not noticed")
	}
	p.h1.applyHere()
	expect(t, machine, "10.98.1.2", "eth1 saw 10.98.2.2")
	must(t, p.h1.manager.router.Remove(t.Context()))
	expect(t, machine, "10.98.1.2", "eth1 saw 10.98.2.2")
}

func TestALinkForwardsNoPacketsBeforeTheHostHasItsRules(t *testing.T) {
	p := newPair(t, newWire(t))
	p.h1.stop() // the test calls reconcile itself
	p.h1.addNetwork(1)
	must(t, p.h1.kernel.Do(func() error { return networktest.Nft(t.Context(), "flush ruleset") }))
	failing, err := exec.LookPath("false")
	must(t, err)
	dir := t.TempDir()
	must(t, os.Symlink(failing, filepath.Join(dir, "nft")))
	t.Setenv("PATH", dir)
	p.h1.manager.router.Invalidate()
	if p.h1.manager.reconcile(t.Context()) == nil {
		t.Fatal("the host has got its rules without nft")
	}
	must(t, p.h1.kernel.Do(func() error {
		if value, err := netns.Sysctl("ipv4/conf/eth1/forwarding"); value != "0" {
			return fmt.Errorf("forwarding on eth1: %q, %w; want 0", value, err)
		}
		return nil
	}))
}
