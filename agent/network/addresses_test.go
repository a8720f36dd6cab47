package network

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/agent/network/netns"
	"github.com/skep-project/skep/agent/network/networktest"
	"github.com/skep-project/skep/agent/network/nftables"
	"github.com/skep-project/skep/agent/network/overlay"
	"github.com/skep-project/skep/internal/containerip"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
)

// A trio is a pair with IPv6 and a third host with the container c3, in a swarm that checks addresses.
type trio struct {
	*pair
	h3 *host
	t3 *dispatchv1.NetworkTask
	c3 testContainer
}

func newTrio(t *testing.T) *trio {
	t.Helper()
	w := newWire(t)
	p := &trio{pair: newIPv6Pair(t, w, networktest.WireGuardOn), h3: w.host(3)}
	p.Hosts[3], p.Keys[3], p.ChecksAddresses = "10.99.0.13", networktest.Key(3), true
	p.t3 = p.Task(3, p.Services[0], p.Networks[0], "10.0.1.13")
	p.apply(3, p.h1, p.h2, p.h3)
	p.c3 = p.h3.attach("c3", p.t3)
	awaitContact(p.h1, p.h2, p.h3)
	for _, from := range []testContainer{p.c1, p.c2, p.c3} {
		for _, to := range []string{"10.0.1.11", "10.0.1.12", "10.0.1.13"} {
			networktest.Eventually(t, func() error { // WireGuard repeats a lost handshake after 5 s
				_, err := get(from.kernel, to)
				_, errIPv6 := get(from.kernel, ipv6Of(to))
				return errors.Join(err, errIPv6)
			})
		}
	}
	return p
}

func (tr *trio) apply(index uint64, hosts ...*host) {
	for _, h := range hosts {
		h.set(tr.Swarm, index)
		h.applied()
	}
}

// addProxy starts a task of another service at 10.0.1.20.
func (tr *trio) addProxy(h *host) testContainer {
	task := tr.Task(h.node, tr.Service("proxy", tr.Networks[0], ""), tr.Networks[0], "10.0.1.20")
	tr.apply(4, tr.h1, tr.h2, tr.h3)
	return h.attach("proxy", task)
}

func (h *host) spoofed() uint64 { return h.manager.Stats().Router.Refused["spoofed"] }

// inBothFamilies returns the address of a server in a container, and what it prints for a client, for IPv4 and for IPv6.
func inBothFamilies(server, client string) map[string]string {
	return map[string]string{server: client, ipv6Of(server): containerip.ToIPv6(netip.MustParseAddr(client)).String()}
}

// TestANodeCannotUseTheAddressOfAnotherNodesContainer gives node 2 a state of its own, as its root can.
func TestANodeCannotUseTheAddressOfAnotherNodesContainer(t *testing.T) {
	p := newTrio(t)
	honest, stolen := p.Tasks, proto.CloneOf(p.t3)
	stolen.Node = 2
	unplaced := p.Task(2, p.Services[0], p.Networks[0], "10.0.1.99")
	p.Tasks = append(slices.DeleteFunc(slices.Clone(p.Tasks), func(x *dispatchv1.NetworkTask) bool { return x == p.t3 }), stolen)
	p.apply(4, p.h2)
	thieves := map[string]testContainer{"10.0.1.13": p.h2.attach("thief", stolen), "10.0.1.99": p.h2.attach("unplaced", unplaced)}
	for address, thief := range thieves {
		for server := range inBothFamilies("10.0.1.11", address) {
			before := p.h1.spoofed()
			if connects(thief, server) {
				t.Errorf("node 2 has reached %s as %s", server, address)
			}
			networktest.Eventually(t, func() error {
				if p.h1.spoofed() == before {
					return fmt.Errorf("node 1 has not counted the packet from %s to %s", address, server)
				}
				return nil
			})
		}
	}
	p.Tasks = slices.Concat(honest, []*dispatchv1.NetworkTask{unplaced}) // the managers place the task
	p.apply(5, p.h1)
	for server, client := range inBothFamilies("10.0.1.11", "10.0.1.99") {
		expect(t, thieves["10.0.1.99"], server, "c1 saw "+client)
	}
	p.ChecksAddresses = false
	p.apply(6, p.h1)
	for server, client := range inBothFamilies("10.0.1.11", "10.0.1.13") {
		expect(t, thieves["10.0.1.13"], server, "c1 saw "+client)
	}
}

func connects(from testContainer, address string) bool {
	if !strings.Contains(address, ":") {
		address += ":80"
	}
	return from.kernel.Do(func() error {
		c, err := net.DialTimeout("tcp", address, 200*time.Millisecond)
		if err == nil {
			c.Close()
		}
		return err
	}) == nil
}

// TestAConnectionThatIsPassedOnHasTheAddressOfTheStoppingTask: node 1 does not know yet that the task of node 2 stops.
func TestAConnectionThatIsPassedOnHasTheAddressOfTheStoppingTask(t *testing.T) {
	p := newTrio(t)
	proxy := p.addProxy(p.h1)
	p.t2.Ready, p.t2.Stopping = false, true
	for i, successor := range []string{"c3", "c1"} {
		p.t1.Ready, p.t3.Ready = successor == "c1", successor == "c3"
		p.apply(uint64(5+i), p.h2)
		for server, client := range inBothFamilies("10.0.1.12", "10.0.1.12") {
			expect(t, proxy, server, successor+" saw "+client)
		}
	}
}

// TestAConnectionFromTheSameNodeIsPassedOn has a proxy that has not read the addresses of the tasks again.
func TestAConnectionFromTheSameNodeIsPassedOn(t *testing.T) {
	p := newTrio(t)
	proxy := p.addProxy(p.h2)
	old := p.Task(2, p.Services[0], p.Networks[0], "10.0.1.19")
	p.t1.Ready, p.t2.Ready, p.t3.Ready = false, false, true
	old.Ready, old.Stopping = false, true
	p.apply(5, p.h2)
	for server, client := range inBothFamilies("10.0.1.19", "10.0.1.20") {
		expect(t, proxy, server, "c3 saw "+client)
	}

	p.t2.Ready, p.t3.Ready = true, false
	stranger := p.Task(2, &dispatchv1.NetworkService{}, p.Network("other", "10.0.2.0/24"), "10.0.2.12")
	p.apply(6, p.h2)
	for server, client := range inBothFamilies("10.0.1.19", "10.0.1.20") {
		expect(t, proxy, server, "c2 saw "+client)
	}
	expectRefused(t, p.h2.attach("stranger", stranger), "10.0.1.19", unix.EHOSTUNREACH)
}

// TestAUDPClientReachesTheNextOwnerOfAnAddress: members of a cluster send from one port, so their flows never end.
func TestAUDPClientReachesTheNextOwnerOfAnAddress(t *testing.T) {
	p := newPair(t, newWire(t))
	serveUDP(t, p.c1)
	task := p.Task(2, p.Services[0], p.Networks[0], "10.0.1.19")
	p.t1.Ready, p.t2.Ready, task.Ready, task.Stopping = true, false, false, true
	p.set(3)
	p.h1.applied()
	p.h2.applied()
	ask := udpClientIn(t, p.c2.kernel, "10.0.1.19:53")
	_, _ = ask() // begins the flow
	p.Tasks = slices.DeleteFunc(p.Tasks, func(other *dispatchv1.NetworkTask) bool { return other == task })
	p.set(4)
	p.h2.applied()
	task = p.Task(1, &dispatchv1.NetworkService{}, p.Networks[0], "10.0.1.19")
	p.set(5)
	serveUDP(t, p.h1.attach("next", task))
	answersSoon(t, ask, "next")
}

// TestAPeerCannotUseTheHardwareAddressOfAnother sends packets as the kernel's WireGuard delivers them: through a link of its name.
func TestAPeerCannotUseTheHardwareAddressOfAnother(t *testing.T) {
	w := newWire(t)
	w.tunnelOnly = map[uint32]bool{1: true, 2: true}
	p := newPairWith(t, w, networktest.WireGuardOn)
	p.h1.stop() // it would delete the link
	router, err := netns.Open(p.h1.manager.RouterNamespace())
	must(t, err)
	defer router.Close()
	link := &netlink.Tuntap{LinkAttrs: netlink.LinkAttrs{Name: overlay.WireGuardLink}, Mode: unix.IFF_TUN, Flags: netlink.TUNTAP_NO_PI, Queues: 1, NonPersist: true}
	must(t, router.Do(func() error { return netlink.LinkAdd(link) }))
	defer link.Fds[0].Close()
	must(t, router.Activate(overlay.WireGuardLink, netip.Prefix{}))
	foreign := overlay.Number(2).HardwareAddr()
	foreign[2] = 1
	for _, tt := range []struct {
		source overlay.HardwareAddr
		drops  uint64
	}{{overlay.Number(2).HardwareAddr(), 0}, {overlay.Number(3).HardwareAddr(), 1}, {overlay.Number(512).HardwareAddr(), 1}, {foreign, 1}} {
		before := spoofedIn(t, router)
		_, err := link.Fds[0].Write(tunnelPacket(2, 1, tt.source)) // the kernel filters it before the call returns
		must(t, err)
		if got := spoofedIn(t, router) - before; got != tt.drops {
			t.Errorf("a frame of node 2 from %s: dropped %d, want %d", tt.source, got, tt.drops)
		}
	}
}

func spoofedIn(t *testing.T, router *netns.Namespace) uint64 {
	t.Helper()
	counters := map[string]uint64{}
	must(t, router.Do(func() error { return nftables.ReadCounters(counters) }))
	return counters["spoofed"]
}

// tunnelPacket returns a VXLAN packet between the tunnel addresses of two nodes, with an empty frame.
func tunnelPacket(from, to overlay.Number, source overlay.HardwareAddr) []byte {
	header := slices.Concat([]byte{0x45, 0, 0, 50, 0, 0, 0x40, 0, 64, unix.IPPROTO_UDP, 0, 0}, from.TunnelAddress().AsSlice(), to.TunnelAddress().AsSlice())
	sum := 0
	for word := range slices.Chunk(header, 2) {
		sum += int(word[0])<<8 | int(word[1])
	}
	sum = ^(sum % 0xffff)
	header[10], header[11] = byte(sum>>8), byte(sum)
	const high, low = overlay.VXLANPort >> 8, overlay.VXLANPort & 0xff
	return slices.Concat(header, []byte{high, low, high, low, 0, 30, 0, 0}, []byte{8, 0, 0, 0, 0, 0, overlay.VXLANID, 0}, to.HardwareAddr().Bytes(), source.Bytes(), []byte{8, 0})
}

func TestAPeerCannotLeaveThroughAnotherNodeOverIPv6(t *testing.T) {
	p := newTrio(t)
	w := p.h1.wire
	serve(t, w.Outside, "outside")
	unplaced := p.Task(2, p.Services[0], p.Networks[0], "10.0.1.99")
	p.apply(4, p.h2)
	thief := p.h2.attach("unplaced", unplaced)
	if connects(thief, ipv6Of("10.0.1.11")) {
		t.Fatal("the check is off")
	}
	must(t, netns.Do(p.h2.manager.RouterNamespace(), func() error {
		if err := networktest.Nft(t.Context(), "add element ip6 skep allowed { fd79:3125:81da::a00:163 . fd99::200 }"); err != nil { // only on node 2
			return err
		}
		routes, err := netlink.RouteGet(containerip.ToIPv6(netip.MustParseAddr("10.0.1.11")).AsSlice())
		if err != nil {
			return err
		}
		return netlink.RouteAdd(&netlink.Route{LinkIndex: routes[0].LinkIndex, Gw: routes[0].Gw, Flags: int(netlink.FLAG_ONLINK),
			Dst: &net.IPNet{IP: net.ParseIP("fd99::200"), Mask: net.CIDRMask(128, 128)}})
	}))
	if got, _ := get(thief.kernel, outsideIPv6); got == "outside saw fd99::11" {
		t.Errorf("node 2 has left through node 1 with an address that it does not have: %q", got)
	}
}

// TestTheClientOfAPortCanHaveAnAddressOfTheNetwork has a client in a VPN with the subnet of the service's network.
func TestTheClientOfAPortCanHaveAnAddressOfTheNetwork(t *testing.T) {
	p := newPublication(t)
	p.Networks[0].Isolated, p.ChecksAddresses = false, true
	p.only(t, p.t2)
	client := &net.IPNet{IP: net.ParseIP("10.0.1.200"), Mask: net.CIDRMask(32, 32)}
	must(t, p.w.Outside.Do(func() error {
		routes, err := netlink.RouteGet(net.ParseIP("10.99.0.11"))
		if err != nil {
			return err
		}
		link := routes[0].LinkIndex
		return errors.Join(netlink.AddrAdd(&netlink.Device{LinkAttrs: netlink.LinkAttrs{Index: link}}, &netlink.Addr{IPNet: client}),
			netlink.RouteAdd(&netlink.Route{LinkIndex: link, Src: client.IP, Dst: &net.IPNet{IP: net.ParseIP("10.99.0.8"), Mask: net.CIDRMask(29, 32)}}))
	}))
	for node, h := range map[string]*host{"10.99.0.11:8080": p.h1, "10.99.0.12:8080": p.h2, "10.99.0.13:8080": p.h3} {
		must(t, h.kernel.Do(func() error { return netlink.RouteAdd(&netlink.Route{Gw: net.ParseIP("10.99.0.200"), Dst: client}) }))
		if got, err := get(p.w.Outside, node); got != "c2 saw 10.0.1.200" {
			t.Errorf("%s: %q, %v; node 2 has dropped %d packets", node, got, err, p.h2.spoofed())
		}
	}
}
