package store

import (
	"cmp"
	"net"
	"net/netip"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// AddressOf returns the IP address at which other nodes reach n: the one that the node reports, or
// the one from which it has opened its session. It returns "" if neither is known.
func AddressOf(n *modelv1.Node) string {
	return cmp.Or(canonicalIP(n.GetDescription().GetAddress()), ObservedAddressOf(n))
}

// ObservedAddressOf returns the IP address from which n has opened its session, or "".
func ObservedAddressOf(n *modelv1.Node) string {
	observed := n.GetStatus().GetObservedAddress()
	if host, _, err := net.SplitHostPort(observed); err == nil {
		observed = host
	}
	return canonicalIP(observed)
}

// canonicalIP returns "" if text is no IP address.
func canonicalIP(text string) string {
	if a, err := netip.ParseAddr(text); err == nil {
		return a.Unmap().String()
	}
	return ""
}

// DataAddressOf returns the IP address at which other hosts reach that of n with the packets of networks. It
// returns "" if none is known.
func DataAddressOf(n *modelv1.Node) string {
	return cmp.Or(n.GetDescription().GetDataAddress(), AddressOf(n))
}
