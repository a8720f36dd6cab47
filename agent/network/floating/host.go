package floating

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"os"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/agent/network/netns"
	"github.com/skep-project/skep/internal/containerip"
	"github.com/skep-project/skep/internal/wait"
)

const (
	// lifetime is the number of seconds after a renewal at which the kernel deletes an address. It limits the outage on a host whose
	// processes hang. A daemon that stops gives its successor restartLifetime.
	lifetime, restartLifetime = 20, 60
	// maxSubnets limits Status.Subnets, because every manager stores it. Of more subnets, it contains the lowest ones.
	maxSubnets = 64
)

var (
	errNoLink     = errors.New("no connected Ethernet link of the host has its subnet")
	errOwnAddress = errors.New("another program has added it to this host")
)

// A link is a connected Ethernet link of the host, with one of its addresses.
type link struct {
	index        int
	name         string
	hardwareAddr [6]byte
	address      netip.Prefix
}

// A host reads and changes the addresses of a network namespace.
type host struct {
	*netlink.Handle
	namespace     string // as in Config
	links         []link
	subnets       []netip.Prefix
	hardwareAddrs []net.HardwareAddr              // of all links
	own           map[netip.Addr]net.HardwareAddr // the addresses that do not float
	held          map[netip.Addr]int              // those that do, with the index of their link
}

func openHost(namespace string) (*host, error) {
	h := &host{namespace: namespace}
	return h, h.do(func() (err error) {
		h.Handle, err = netlink.NewHandle(unix.NETLINK_ROUTE)
		return err
	})
}

// do runs f in the namespace. That of the process needs no privilege.
func (h *host) do(f func() error) error {
	if h.namespace == "" {
		return f()
	}
	return netns.Do(h.namespace, f)
}

// withHost calls f with the current links and addresses.
func withHost(namespace string, f func(*host) error) error {
	h, err := openHost(namespace)
	if err != nil {
		return err
	}
	defer h.Close()
	if err := h.read(); err != nil {
		return err
	}
	return f(h)
}

// read reads the links and addresses from the kernel.
func (h *host) read() error {
	links, err := netns.List(h.LinkList)
	if err != nil {
		return fmt.Errorf("list the host's links: %w", err)
	}
	addresses, err := netns.List(func() ([]netlink.Addr, error) { return h.AddrList(nil, netlink.FAMILY_ALL) })
	if err != nil {
		return fmt.Errorf("list the host's addresses: %w", err)
	}
	*h = host{Handle: h.Handle, namespace: h.namespace, own: map[netip.Addr]net.HardwareAddr{}, held: map[netip.Addr]int{}}
	byIndex := map[int]netlink.LinkAttrs{}
	for _, l := range links {
		byIndex[l.Attrs().Index], h.hardwareAddrs = *l.Attrs(), append(h.hardwareAddrs, l.Attrs().HardwareAddr)
	}
	for _, a := range addresses {
		h.add(a, byIndex[a.LinkIndex])
	}
	slices.SortFunc(h.subnets, netip.Prefix.Compare)
	h.subnets = slices.Compact(h.subnets)
	return nil
}

func (h *host) add(a netlink.Addr, l netlink.LinkAttrs) {
	p := prefixOf(a)
	if IsFloating(a) {
		h.held[p.Addr()] = a.LinkIndex
		return
	}
	h.own[p.Addr()] = l.HardwareAddr
	isSubnet := p.Addr().IsGlobalUnicast() && !p.IsSingleIP() && !containerip.IPv6Prefix.Contains(p.Addr())
	if isSubnet && canAnnounce(l) {
		h.links, h.subnets = append(h.links, link{l.Index, l.Name, [6]byte(l.HardwareAddr), p}), append(h.subnets, p.Masked())
	}
}

func canAnnounce(l netlink.LinkAttrs) bool {
	const wanted = unix.IFF_LOWER_UP | unix.IFF_BROADCAST
	return l.RawFlags&(wanted|unix.IFF_NOARP) == wanted && len(l.HardwareAddr) == 6
}

func prefixOf(a netlink.Addr) netip.Prefix {
	ip, _ := netip.AddrFromSlice(a.IP)
	bits, _ := a.Mask.Size()
	return netip.PrefixFrom(ip.Unmap(), bits)
}

// kernelAddress returns a floating address for the kernel. Without a subnet and a preferred lifetime, it is never the source of the
// host's connections to other machines.
func kernelAddress(a netip.Addr) *netlink.Addr {
	out := &netlink.Addr{IPNet: netns.IPNet(netip.PrefixFrom(a, a.BitLen())), Flags: unix.IFA_F_NOPREFIXROUTE}
	if a.Is6() {
		out.Flags |= unix.IFA_F_NODAD // the requests before the takeover have done that
	}
	return out
}

// IsFloating reports whether a Keeper has added an address. packaging/deb/prerm has the same rule.
func IsFloating(a netlink.Addr) bool {
	p := prefixOf(a)
	flags := kernelAddress(p.Addr()).Flags | unix.IFA_F_DEPRECATED
	return p.IsSingleIP() && a.Flags&(flags|unix.IFA_F_PERMANENT) == flags && a.ValidLft <= restartLifetime
}

func (h *host) status() Status {
	return Status{Subnets: h.subnets[:min(len(h.subnets), maxSubnets)], Held: slices.SortedFunc(maps.Keys(h.held), netip.Addr.Compare)}
}

// linkFor returns the link on which the host announces an address: the one that has it, or else that with the smallest subnet.
func (h *host) linkFor(a netip.Addr) (best link, err error) {
	if _, is := h.own[a]; is {
		return best, errOwnAddress
	}
	for _, l := range h.links {
		isAllowed := l.address.Contains(a) && cmp.Or(h.held[a], l.index) == l.index
		if isAllowed && l.address.Bits() > best.address.Bits() {
			best = l
		}
	}
	if best.index == 0 {
		return best, errNoLink
	}
	return best, nil
}

// withoutOwn removes this host from the senders of answers. Linux answers on all its links to a LAN.
func (h *host) withoutOwn(senders []net.HardwareAddr) []net.HardwareAddr {
	return slices.DeleteFunc(senders, func(sender net.HardwareAddr) bool {
		return slices.ContainsFunc(h.hardwareAddrs, func(own net.HardwareAddr) bool { return bytes.Equal(own, sender) })
	})
}

// hold adds or renews an address on the link with an index.
func (h *host) hold(a netip.Addr, index, seconds int) error {
	address := kernelAddress(a)
	address.ValidLft = seconds
	if err := h.AddrReplace(linkAt(index), address); err != nil {
		return fmt.Errorf("add floating address %s: %w", a, err)
	}
	h.held[a] = index
	return nil
}

func (h *host) release(a netip.Addr) error {
	err := h.AddrDel(linkAt(h.held[a]), kernelAddress(a))
	isGone := errors.Is(err, unix.EADDRNOTAVAIL) || errors.Is(err, unix.ENODEV)
	if err != nil && !isGone {
		return fmt.Errorf("delete floating address %s: %w", a, err)
	}
	delete(h.held, a)
	return nil
}

func linkAt(index int) netlink.Link {
	return &netlink.Device{LinkAttrs: netlink.LinkAttrs{Index: index}}
}

// subscribe returns a socket that receives a message after each change of a link or an address.
func (h *host) subscribe() (*os.File, error) {
	fd, err := h.newSocket(unix.AF_NETLINK, unix.SOCK_RAW, unix.NETLINK_ROUTE, func(fd int) error {
		return unix.Bind(fd, &unix.SockaddrNetlink{Groups: unix.RTMGRP_LINK | unix.RTMGRP_IPV4_IFADDR | unix.RTMGRP_IPV6_IFADDR})
	})
	if err != nil {
		return nil, fmt.Errorf("watch the host's links: %w", err)
	}
	return os.NewFile(uintptr(fd), "netlink"), nil
}

// forwardEvents notifies changed of each message, also of lost ones, until the socket is closed.
func forwardEvents(events *os.File, changed chan struct{}) {
	for {
		if _, err := events.Read(make([]byte, 1)); err != nil && !errors.Is(err, unix.ENOBUFS) {
			return
		}
		wait.Notify(changed)
	}
}

// newSocket returns a socket of the host that does not block.
func (h *host) newSocket(family, kind, protocol int, configure func(fd int) error) (fd int, err error) {
	err = h.do(func() (err error) {
		if fd, err = unix.Socket(family, kind|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, protocol); err != nil {
			return err
		}
		if err = configure(fd); err != nil {
			return errors.Join(err, unix.Close(fd))
		}
		return nil
	})
	return fd, err
}
