package plan

import "net/netip"

// IsMetadataAddress reports whether the chain cloud_services of router.nft refuses the packets to an IPv4 address, apart from
// those to name servers and clocks.
func IsMetadataAddress(a netip.Addr) bool {
	return a.Is4() && a.IsLinkLocalUnicast() && a != HostAddress.Addr() || a == netip.AddrFrom4([4]byte{100, 100, 100, 200})
}
