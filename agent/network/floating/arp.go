package floating

import (
	"bytes"
	"encoding/binary"
	"errors"
	"net"
	"net/netip"
	"slices"

	"golang.org/x/sys/unix"
)

// arpHeader begins a request for an IPv4 address on Ethernet (RFC 826).
var arpHeader = []byte{0, 1, 8, 0, 6, 4, 0, 1}

// The offsets of the sender in an ARP packet, and the packet's size.
const arpSenderHardware, arpSenderIP, arpSize = 8, 14, 28

// openARP opens a socket for an IPv4 address. Its announcement is a request from and for the address (RFC 5227, section 2.3).
func (h *host) openARP(l link, a netip.Addr) (*socket, error) {
	all := &unix.SockaddrLinklayer{Ifindex: l.index, Halen: 6, Addr: [8]byte{0xff, 0xff, 0xff, 0xff, 0xff, 0xff}}
	all.Protocol = binary.NativeEndian.Uint16(binary.BigEndian.AppendUint16(nil, unix.ETH_P_ARP))
	// Without a protocol, it receives nothing until it is bound.
	fd, err := h.newSocket(unix.AF_PACKET, unix.SOCK_DGRAM, 0, func(fd int) error {
		return errors.Join(filterByAddress(fd, arpSenderIP, a), unix.Bind(fd, all))
	})
	requestFrom := func(sender netip.Addr) packet {
		return packet{slices.Concat(arpHeader, l.hardwareAddr[:], sender.AsSlice(), make([]byte, 6), a.AsSlice()), all}
	}
	return &socket{
		fd: fd, link: l, request: requestFrom(l.address.Addr()), announcement: requestFrom(a),
		parse: func(p packet, _ []byte) net.HardwareAddr {
			// The socket also receives the frames of the link's VLANs.
			if from, is := p.peer.(*unix.SockaddrLinklayer); !is || from.Ifindex != l.index || from.Pkttype == unix.PACKET_OTHERHOST {
				return nil
			}
			return arpSender(p.data, a)
		},
	}, err
}

// arpSender returns the hardware address of a request or reply from an IP address, or nil.
func arpSender(b []byte, a netip.Addr) net.HardwareAddr {
	if len(b) < arpSize || !bytes.HasPrefix(b[arpSenderIP:], a.AsSlice()) {
		return nil
	}
	return b[arpSenderHardware:arpSenderIP]
}
