// Package overlay defines what the routers of all nodes agree on: the [Number] of a node and the addresses that follow from
// it, the ports and headers of VXLAN and WireGuard, and the peers of a [WireGuard] link.
//
// It has only values. Package plan chooses the peers, and packages router and tunnel use them.
//
// Invariant: nodes of different versions exchange packets, so the addresses, ports and ids never change.
package overlay

import (
	"fmt"
	"net/netip"

	"github.com/skep-project/skep/internal/containerip"
)

const (
	// maxNumber is the highest number of a node.
	maxNumber = 65534
	// HostNumber marks connections that enter through the host. The rules contain it, too.
	HostNumber Number = 65535
)

// A Number identifies a node in all objects of the routers. Node 3 has the next hop
// 198.18.0.3, the hardware address 02:5e:00:00:00:03, the packet mark 3, the routing table
// 1003 and the conntrack zone 3.
type Number uint16

// CheckNumber returns an error unless n can be the number of a node.
func CheckNumber(n uint32) error {
	if n == 0 || n > maxNumber {
		return fmt.Errorf("node number %d: want 1 to %d", n, maxNumber)
	}
	return nil
}

// NextHop is the node's address on the link between the routers.
func (n Number) NextHop() netip.Addr { return netip.AddrFrom4([4]byte{198, 18, byte(n >> 8), byte(n)}) }

// TunnelAddress is the node's address on the links that encrypt.
func (n Number) TunnelAddress() netip.Addr {
	return netip.AddrFrom4([4]byte{198, 19, byte(n >> 8), byte(n)})
}

// HardwareAddr is the hardware address of the node on the link between the routers.
func (n Number) HardwareAddr() HardwareAddr {
	return HardwareAddr{0x02, 0x5e, 0, 0, byte(n >> 8), byte(n)}
}

// SolicitedHardwareAddr is the hardware address to which other routers send the question for the
// IPv6 next hop of a node. A node without IPv6 does not answer, so its clients get an error at once.
func (n Number) SolicitedHardwareAddr() HardwareAddr {
	a := containerip.ToIPv6(n.NextHop()).As16()
	return HardwareAddr{0x33, 0x33, 0xff, a[13], a[14], a[15]}
}

// Number is the inverse of [Number.HardwareAddr].
func (a HardwareAddr) Number() Number { return Number(a[4])<<8 | Number(a[5]) }

// Table is the routing table for answers to connections that came from the node.
func (n Number) Table() int { return 1000 + int(n) }

// A HardwareAddr is a comparable [net.HardwareAddr].
type HardwareAddr [6]byte

// Bytes returns the address as a [net.HardwareAddr].
func (a HardwareAddr) Bytes() []byte { return a[:] }

// IsMulticast reports whether frames to the address can have several receivers.
func (a HardwareAddr) IsMulticast() bool { return a[0]&1 == 1 }

// String returns the address as [net.HardwareAddr] and nft print it.
func (a HardwareAddr) String() string {
	return fmt.Sprintf("%02x:%02x:%02x:%02x:%02x:%02x", a[0], a[1], a[2], a[3], a[4], a[5])
}

// ContainerHardwareAddr returns the hardware address of the container with an IPv4 address.
func ContainerHardwareAddr(a netip.Addr) HardwareAddr {
	h := HardwareAddr{0x02, 0x5e}
	b := a.As4()
	copy(h[2:], b[:])
	return h
}

// GatewayHardwareAddr is the hardware address of the router on the links to containers.
var GatewayHardwareAddr = HardwareAddr{0xee, 0xee, 0xee, 0xee, 0xee, 0xee}

const (
	// VXLANLink is the router's link to the routers of the other nodes.
	VXLANLink = "vx"
	// VXLANID identifies the packets of this network among others on the same port. The host's rules contain
	// it, too.
	VXLANID = 77
	// VXLANPort is the UDP port for packets between hosts that are not encrypted, if the managers
	// name none.
	VXLANPort = 4789
	// VXLANHeaders is the size of the headers that VXLAN adds to a packet.
	VXLANHeaders = 50
)
