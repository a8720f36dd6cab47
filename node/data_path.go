package node

import (
	"net/netip"
	"slices"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/ca/keystore"
	"github.com/skep-project/skep/internal/rpc"
)

// checkDataPath returns an error if the hosts cannot exchange the packets of containers at a place that the operator has
// chosen. It is an IPv4 address, an interface, or empty.
func checkDataPath(from addresses, chosen string) error {
	if chosen == "" || chosenAddress(from, chosen).IsValid() {
		return nil
	}
	known, err := from.interfaces()
	if err != nil {
		return err
	}
	return rpc.Refuse(rpc.Errorf(errdefs.ErrInvalidArgument, "data-path-addr %q: neither an IPv4 address nor an interface that has one", chosen),
		"this machine has "+formatAddresses(known))
}

// dataAddress returns the IPv4 address for the packets between hosts, if it is not the advertised one: the operator has
// chosen it, or the advertised one is an IPv6 address. It is the zero address while the interface has none.
func dataAddress(from addresses, s keystore.Settings) netip.Addr {
	if s.DataPath != "" {
		return chosenAddress(from, s.DataPath)
	}
	return endpoint{advertise: s.Advertise}.otherIPv4(from, s.Interface)
}

// chosenAddress returns an IPv4 address, or that of an interface.
func chosenAddress(from addresses, chosen string) netip.Addr {
	if a, err := netip.ParseAddr(chosen); err == nil {
		if a = a.Unmap(); a.Is4() && a.IsGlobalUnicast() {
			return a
		}
		return netip.Addr{}
	}
	known, err := from.interfaces()
	if i := slices.IndexFunc(known[chosen], netip.Addr.Is4); err == nil && i >= 0 {
		return known[chosen][i]
	}
	return netip.Addr{}
}
