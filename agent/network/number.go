package network

import (
	"fmt"
	"net/netip"
)

const (
	// maxNumber is the highest number of a node.
	maxNumber = 65534
	// hostNumber marks connections that enter through the host. The rules contain it, too.
	hostNumber number = 65535
)

// A number identifies a node in all objects of the routers. Node 3 has the next hop
// 198.18.0.3, the hardware address 02:5e:00:00:00:03, the packet mark 3, the routing table
// 1003 and the conntrack zone 3.
type number uint16

func checkNumber(n uint32) error {
	if n == 0 || n > maxNumber {
		return fmt.Errorf("node number %d: want 1 to %d", n, maxNumber)
	}
	return nil
}

// nextHop is the node's address on the link between the routers.
func (n number) nextHop() netip.Addr { return netip.AddrFrom4([4]byte{198, 18, byte(n >> 8), byte(n)}) }

func (n number) hardwareAddr() hardwareAddr {
	return hardwareAddr{0x02, 0x5e, 0, 0, byte(n >> 8), byte(n)}
}

// number is the inverse of [number.hardwareAddr].
func (a hardwareAddr) number() number { return number(a[4])<<8 | number(a[5]) }

// table is the routing table for answers to connections that came from the node.
func (n number) table() int { return 1000 + int(n) }

// A hardwareAddr is a comparable [net.HardwareAddr].
type hardwareAddr [6]byte

// bytes returns the address as a [net.HardwareAddr].
func (a hardwareAddr) bytes() []byte { return a[:] }

func (a hardwareAddr) isMulticast() bool { return a[0]&1 == 1 }

func (a hardwareAddr) String() string {
	return fmt.Sprintf("%02x:%02x:%02x:%02x:%02x:%02x", a[0], a[1], a[2], a[3], a[4], a[5])
}

// containerHardwareAddr returns the hardware address of the container with an IPv4 address.
func containerHardwareAddr(a netip.Addr) hardwareAddr {
	h := hardwareAddr{0x02, 0x5e}
	b := a.As4()
	copy(h[2:], b[:])
	return h
}

// gatewayHardwareAddr is the hardware address of the router on the links to containers.
var gatewayHardwareAddr = hardwareAddr{0xee, 0xee, 0xee, 0xee, 0xee, 0xee}

const (
	// vxlanLink is the router's link to the routers of the other nodes.
	vxlanLink = "vx"
	// vxlanID identifies the packets of this network among others on the same port. host.nft contains
	// it, too.
	vxlanID = 77
	// defaultPort is the UDP port for packets between hosts that are not encrypted, if the managers
	// name none.
	defaultPort = 4789
	// vxlanHeaders is the size of the headers that VXLAN adds to a packet.
	vxlanHeaders = 50
)
