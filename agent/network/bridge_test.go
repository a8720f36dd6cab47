package network

import (
	"net/netip"
	"testing"

	"github.com/vishvananda/netlink"

	"github.com/skep-project/skep/agent/network/netns"
	"github.com/skep-project/skep/agent/network/networktest"
)

// TestMachinesOnABridgeOfTheHostReachEachOther has a host whose firewall also sees the packets that its bridge passes from one
// port to another, as that of a host with Docker and virtual machines does.
func TestMachinesOnABridgeOfTheHostReachEachOther(t *testing.T) {
	p := newPublication(t)
	p.only(t, p.t2)
	k := p.h1.kernel
	for _, name := range []string{"iptables", "ip6tables"} {
		must(t, k.Do(func() error { return netns.SetSysctl("bridge/bridge-nf-call-"+name, "1") }))
	}
	attrs := netlink.NewLinkAttrs()
	attrs.Name = "br0"
	must(t, k.LinkAdd(&netlink.Bridge{LinkAttrs: attrs}))
	must(t, k.Activate("br0", netip.MustParsePrefix("10.97.0.1/24")))
	bridge, err := k.LinkByName("br0")
	must(t, err)
	var machines []testContainer
	for i, name := range []string{"vm1", "vm2"} {
		vm := networktest.NewNamespace(t)
		port := netlink.NewVeth(netlink.NewLinkAttrs())
		port.Name, port.MasterIndex, port.PeerName, port.PeerNamespace = name, bridge.Attrs().Index, "eth0", vm.FD()
		must(t, k.LinkAdd(port))
		must(t, k.Activate(name, netip.Prefix{}))
		must(t, vm.Activate("eth0", netip.PrefixFrom(netip.AddrFrom4([4]byte{10, 97, 0, byte(11 + i)}), 24)))
		must(t, vm.ActivateIPv6("eth0", netip.PrefixFrom(netip.MustParseAddr([]string{"fd97::11", "fd97::12"}[i]), 64)))
		serve(t, vm, name)
		machines = append(machines, testContainer{kernel: vm, name: name})
	}
	p.h1.stop() // the test compares all objects itself
	p.h1.applyHere()
	expect(t, machines[0], "10.97.0.12", "vm2 saw 10.97.0.11")
	expect(t, machines[0], "[fd97::12]:80", "vm2 saw fd97::11")
}
