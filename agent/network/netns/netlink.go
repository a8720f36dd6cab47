package netns

import (
	"errors"
	"net"
	"net/netip"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"
)

// List repeats a list function of netlink until its result is complete: the kernel interrupts it
// when an entry changes.
func List[T any](f func() ([]T, error)) ([]T, error) {
	for {
		all, err := f()
		if !errors.Is(err, netlink.ErrDumpInterrupted) {
			return all, err
		}
	}
}

// Attributes are the values of a netlink message by their type.
type Attributes map[uint16][]byte

// ParseAttributes parses the attributes of a netlink message, or those in the value of a nested attribute.
func ParseAttributes(b []byte) (Attributes, error) {
	parsed, err := nl.ParseRouteAttr(b)
	all := Attributes{}
	for _, a := range parsed {
		all[a.Attr.Type&^unix.NLA_F_NESTED] = a.Value
	}
	return all, err
}

// IPNet converts a prefix for a netlink request.
func IPNet(p netip.Prefix) *net.IPNet {
	return &net.IPNet{IP: p.Addr().AsSlice(), Mask: net.CIDRMask(p.Bits(), p.Addr().BitLen())}
}
