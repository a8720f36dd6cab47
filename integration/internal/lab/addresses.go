package lab

import (
	"context"
	"fmt"
	"net/netip"
	"strings"
)

// AddIPv6 gives the host an address in fd99::/64 until it is off. The gateway has none, so clients need a host.
func (h *Host) AddIPv6(ctx context.Context) error {
	r, err := h.Shell(ctx, fmt.Sprintf("ip address add %s/64 dev eth0 nodad", h.IPv6Address()))
	if err == nil && r.Code != 0 {
		err = fmt.Errorf("lab: add an IPv6 address to %s: %s", h.Name(), strings.TrimSpace(r.Stderr))
	}
	return err
}

// IPv6Address returns the address that AddIPv6 adds.
func (h *Host) IPv6Address() netip.Addr { return ipv6For(h.Address()) }

// SpareAddresses returns an IPv4 and an IPv6 address in the subnets of the hosts that no host has. Each n from 0 to 8 gives
// another pair.
func (l *Lab) SpareAddresses(n byte) [2]netip.Addr {
	b := l.Gateway().As4()
	b[3] += 1 + n
	return [2]netip.Addr{netip.AddrFrom4(b), ipv6For(netip.AddrFrom4(b))}
}

func ipv6For(a netip.Addr) netip.Addr {
	return netip.AddrFrom16([16]byte{0xfd, 0x99, 15: a.As4()[3]})
}
