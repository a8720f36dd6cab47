package hosts

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"syscall"
	"time"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/internal/wait"
)

// firstHost is the last byte of the first host's address.
const firstHost = 11

// A network is the lab's bridge with its /24 network.
type network struct {
	subnet netip.Prefix
	bridge *netlink.Bridge
	lab    string
	id     string
}

// newNetwork creates the bridge with the name id and marks it with the lab's name.
func newNetwork(lab, id string, subnet netip.Prefix, forwarding bool) (network, error) {
	lock, err := lockLabs() // a subnet looks free until its bridge has a route
	if err != nil {
		return network{}, err
	}
	defer lock.Close()
	if subnet, err = pickSubnet(subnet); err != nil {
		return network{}, err
	}
	n := network{subnet: subnet, lab: lab, id: id}
	attrs := netlink.NewLinkAttrs()
	attrs.Name, attrs.Alias = id, lab
	// Otherwise the bridge borrows the address of a port. If that host is killed, the others lose the gateway until their ARP entries expire.
	attrs.HardwareAddr = hardwareAddrOf(n.gateway())
	n.bridge = &netlink.Bridge{LinkAttrs: attrs}
	if err := netlink.LinkAdd(n.bridge); err != nil {
		return n, fmt.Errorf("bridge %s: %w", id, err)
	}
	// Before the address: a daemon of this machine would turn forwarding on for its containers, and drop all other packets.
	if forwarding {
		if err := os.WriteFile("/proc/sys/net/ipv4/conf/"+id+"/forwarding", []byte("1"), 0); err != nil {
			return n, fmt.Errorf("bridge %s: %w", id, err)
		}
	}
	address, err := netlink.ParseAddr(fmt.Sprintf("%s/%d", n.gateway(), subnet.Bits()))
	if err != nil {
		return n, fmt.Errorf("bridge %s: %w", id, err)
	}
	if err := errors.Join(
		netlink.LinkSetAlias(n.bridge, lab),
		netlink.AddrAdd(n.bridge, address),
		netlink.LinkSetUp(n.bridge),
	); err != nil {
		return n, fmt.Errorf("bridge %s: %w", id, err)
	}
	return n, nil
}

// lockLabs makes other labs of this network namespace wait until the caller closes the result.
func lockLabs() (*os.File, error) {
	f, err := os.Open("/proc/self/ns/net") // all its processes open the same file, and none is left behind
	if err != nil {
		return nil, fmt.Errorf("wait for other labs: %w", err)
	}
	if err := syscall.Flock(int(f.Fd()), syscall.LOCK_EX); err != nil {
		return nil, errors.Join(fmt.Errorf("wait for other labs: %w", err), f.Close())
	}
	return f, nil
}

// pickSubnet returns want, or a /24 network in 10.0.0.0/8 that overlaps no route of this
// machine. Each process starts its search at a different network.
func pickSubnet(want netip.Prefix) (netip.Prefix, error) {
	if want.IsValid() {
		if !want.Addr().Is4() || want.Bits() != 24 {
			return want, fmt.Errorf("subnet %v: want a /24 of IPv4", want)
		}
		return want.Masked(), nil
	}
	routes, err := listRetrying(func() ([]netlink.Route, error) { return netlink.RouteList(nil, netlink.FAMILY_V4) })
	if err != nil {
		return want, fmt.Errorf("list routes: %w", err)
	}
	const blocks = 40 * 256 // 10.200.0.0 to 10.239.255.0
	for i := range blocks {
		block := (os.Getpid()*7 + int(labs.Load()) + i) % blocks
		p := netip.PrefixFrom(netip.AddrFrom4([4]byte{10, byte(200 + block/256), byte(block), 0}), 24)
		if !taken(p, routes) {
			return p, nil
		}
	}
	return want, errors.New("subnet: no free /24 in 10.200.0.0 to 10.239.255.0; configure one")
}

func taken(p netip.Prefix, routes []netlink.Route) bool {
	for _, r := range routes {
		if r.Dst == nil || r.Dst.IP == nil {
			continue // the default route overlaps every network
		}
		ones, _ := r.Dst.Mask.Size()
		if a, ok := netip.AddrFromSlice(r.Dst.IP.To4()); ok && ones > 0 && p.Overlaps(netip.PrefixFrom(a, ones)) {
			return true
		}
	}
	return false
}

func (n network) at(last byte) netip.Addr {
	b := n.subnet.Addr().As4()
	b[3] = last
	return netip.AddrFrom4(b)
}

func (n network) gateway() netip.Addr          { return n.at(1) }
func (n network) host(number int) netip.Addr   { return n.at(byte(firstHost - 1 + number)) }
func (n network) hostLink(number int) string   { return fmt.Sprintf("%sp%d", n.id, number) }
func (n network) bridgeLink(number int) string { return fmt.Sprintf("%sh%d", n.id, number) }

// hardwareAddr returns the hardware address of a host. It is the same at every boot, like that of
// a real network card, so peers need not update their ARP caches.
func (n network) hardwareAddr(number int) net.HardwareAddr { return hardwareAddrOf(n.host(number)) }

func hardwareAddrOf(address netip.Addr) net.HardwareAddr {
	return append(net.HardwareAddr{0x02, 0x5e}, address.AsSlice()...)
}

// connect creates a link from the bridge into the network namespace of pid.
func (n network) connect(number, pid int) error {
	attrs := netlink.NewLinkAttrs()
	attrs.Name, attrs.MasterIndex = n.bridgeLink(number), n.bridge.Attrs().Index
	veth := &netlink.Veth{
		LinkAttrs: attrs, PeerName: n.hostLink(number), PeerNamespace: netlink.NsPid(pid),
		PeerHardwareAddr: n.hardwareAddr(number),
	}
	if err := netlink.LinkAdd(veth); err != nil {
		return fmt.Errorf("link %s: %w", attrs.Name, err)
	}
	if err := errors.Join(netlink.LinkSetAlias(veth, n.lab), netlink.LinkSetUp(veth)); err != nil {
		return fmt.Errorf("link %s: %w", attrs.Name, err)
	}
	return nil
}

// awaitForwarding waits until the bridge forwards the host's packets. The kernel notices a new
// link with a delay of up to a second.
func (n network) awaitForwarding(ctx context.Context, number int) error {
	for {
		forwards, err := portForwards(n.bridgeLink(number))
		if err != nil {
			return fmt.Errorf("link %s: %w", n.bridgeLink(number), err)
		}
		if forwards {
			return nil
		}
		if !wait.Sleep(ctx, 5*time.Millisecond) {
			return fmt.Errorf("link %s does not forward packets: %w", n.bridgeLink(number), context.Cause(ctx))
		}
	}
}

// portForwards reports whether the bridge forwards the packets of a link. It does not read /sys, which can show the links of
// another network namespace.
func portForwards(name string) (bool, error) {
	const forwarding = 3 // BR_STATE_FORWARDING
	r := nl.NewNetlinkRequest(unix.RTM_GETLINK, unix.NLM_F_ACK)
	r.AddData(nl.NewIfInfomsg(unix.AF_UNSPEC))
	r.AddData(nl.NewRtAttr(unix.IFLA_IFNAME, nl.ZeroTerminated(name)))
	answers, err := r.Execute(unix.NETLINK_ROUTE, unix.RTM_NEWLINK)
	if err != nil || len(answers) == 0 {
		return false, err
	}
	state := nestedAttribute(answers[0][unix.SizeofIfInfomsg:], unix.IFLA_LINKINFO, unix.IFLA_INFO_SLAVE_DATA, unix.IFLA_BRPORT_STATE)
	return len(state) > 0 && state[0] == forwarding, nil
}

// nestedAttribute returns the value at a path of netlink attributes, or nil.
func nestedAttribute(value []byte, path ...uint16) []byte {
	for _, kind := range path {
		all, _ := nl.ParseRouteAttr(value) // none after an error
		value = nil
		for _, a := range all {
			if a.Attr.Type&^unix.NLA_F_NESTED == kind {
				value = a.Value
			}
		}
	}
	return value
}

// setLinkDown takes the link of a host down, or up again, at the bridge.
func (n network) setLinkDown(number int, down bool) error {
	link, err := netlink.LinkByName(n.bridgeLink(number))
	if err != nil {
		return fmt.Errorf("link %s: %w", n.bridgeLink(number), err)
	}
	if down {
		return netlink.LinkSetDown(link)
	}
	return netlink.LinkSetUp(link)
}

// disconnect removes the link of a host if it exists.
func (n network) disconnect(number int) error {
	link, err := netlink.LinkByName(n.bridgeLink(number))
	if errors.As(err, new(netlink.LinkNotFoundError)) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("link %s: %w", n.bridgeLink(number), err)
	}
	return ignoreMissingLink(netlink.LinkDel(link))
}

// listRetrying calls a list function of netlink until the list is complete. The kernel interrupts
// it when an entry changes during the call, for example a link of another lab.
func listRetrying[T any](list func() ([]T, error)) ([]T, error) {
	for {
		all, err := list()
		if !errors.Is(err, netlink.ErrDumpInterrupted) {
			return all, err
		}
	}
}

// removeLinks removes every link that is marked with the lab's name.
func removeLinks(lab string) error {
	links, err := listRetrying(netlink.LinkList)
	if err != nil {
		return fmt.Errorf("list links: %w", err)
	}
	var all []error
	for _, link := range links {
		if link.Attrs().Alias == lab {
			all = append(all, ignoreMissingLink(netlink.LinkDel(link)))
		}
	}
	return errors.Join(all...)
}

// ignoreMissingLink returns nil for the error "no such link", because the removal of one end also
// removes the other.
func ignoreMissingLink(err error) error {
	if errors.Is(err, syscall.ENODEV) || errors.As(err, new(netlink.LinkNotFoundError)) {
		return nil
	}
	return err
}

// cidr returns a host's address in CIDR notation.
func (n network) cidr(number int) string {
	return (&net.IPNet{IP: n.host(number).AsSlice(), Mask: net.CIDRMask(n.subnet.Bits(), 32)}).String()
}
