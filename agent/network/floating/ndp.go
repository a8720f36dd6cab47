package floating

import (
	"encoding/binary"
	"errors"
	"net"
	"net/netip"

	"github.com/mdlayher/ndp"
	"golang.org/x/sys/unix"
)

// ndpTargetEnd is the offset of the last four bytes of the target in a neighbour advertisement.
const ndpTargetEnd = 20

// openNDP opens a socket for an IPv6 address. Its announcement is an unsolicited advertisement (RFC 4861, section 7.2.6).
func (h *host) openNDP(l link, a netip.Addr) (*socket, error) {
	group, err := ndp.SolicitedNodeMulticast(a)
	if err != nil {
		return nil, err
	}
	own := func(d ndp.Direction) []ndp.Option {
		return []ndp.Option{&ndp.LinkLayerAddress{Direction: d, Addr: l.hardwareAddr[:]}}
	}
	s := &socket{link: l, parse: func(p packet, control []byte) net.HardwareAddr {
		if !isFromLink(control) {
			return nil
		}
		return ndpSender(p.data, a)
	}}
	if s.request, err = ndpPacket(&ndp.NeighborSolicitation{TargetAddress: a, Options: own(ndp.Source)}, group); err != nil {
		return nil, err
	}
	advertisement := &ndp.NeighborAdvertisement{Override: true, TargetAddress: a, Options: own(ndp.Target)}
	if s.announcement, err = ndpPacket(advertisement, netip.IPv6LinkLocalAllNodes()); err != nil {
		return nil, err
	}
	s.fd, err = h.newSocket(unix.AF_INET6, unix.SOCK_RAW, unix.IPPROTO_ICMPV6, func(fd int) error {
		set := func(option, value int) error { return unix.SetsockoptInt(fd, unix.IPPROTO_IPV6, option, value) }
		return errors.Join(filterByAddress(fd, ndpTargetEnd, a), unix.BindToDevice(fd, l.name),
			set(unix.IPV6_MULTICAST_HOPS, ndp.HopLimit), set(unix.IPV6_MULTICAST_LOOP, 0), set(unix.IPV6_RECVHOPLIMIT, 1))
	})
	return s, err
}

// ndpPacket leaves the checksum to the kernel.
func ndpPacket(m ndp.Message, to netip.Addr) (packet, error) {
	data, err := ndp.MarshalMessage(m)
	return packet{data, &unix.SockaddrInet6{Addr: to.As16()}}, err
}

// isFromLink reports whether no router has forwarded a packet (RFC 4861, section 7.1.2). control has its hop limit.
func isFromLink(control []byte) bool {
	all, _ := unix.ParseSocketControlMessage(control) // nil after an error
	return len(all) == 1 && len(all[0].Data) == 4 && binary.NativeEndian.Uint32(all[0].Data) == ndp.HopLimit
}

// ndpSender returns the hardware address in an advertisement of an IP address, or nil. The answer to a multicast request has one.
func ndpSender(b []byte, a netip.Addr) net.HardwareAddr {
	m, _ := ndp.ParseMessage(b) // nil after an error
	advertisement, is := m.(*ndp.NeighborAdvertisement)
	if !is || advertisement.TargetAddress != a {
		return nil
	}
	for _, option := range advertisement.Options {
		if sender, is := option.(*ndp.LinkLayerAddress); is && sender.Direction == ndp.Target {
			return sender.Addr
		}
	}
	return nil
}
