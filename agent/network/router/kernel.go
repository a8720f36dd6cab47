package router

import (
	"errors"
	"io/fs"
	"net"
	"net/netip"
	"os"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/agent/network/netns"
	"github.com/skep-project/skep/agent/network/plan"
)

// A kernel reads and changes the objects of a plan in one network namespace.
type kernel struct {
	*netns.Namespace
	// family selects the routes, rules and neighbours that readRoutes, removeRoutes and addRoutes use.
	family int
	// uplink is the router's link to the host; nil: not known. See setIndex.
	uplink netlink.Link
	// flowCount is the file with the number of tracked connections; nil: not open.
	flowCount *os.File
}

func openKernel(path string) (*kernel, error) {
	n, err := netns.Open(path)
	if err != nil {
		return nil, err
	}
	return &kernel{Namespace: n, family: netlink.FAMILY_V4}, nil
}

func (k *kernel) close() {
	k.Namespace.Close()
	if k.flowCount != nil {
		k.flowCount.Close()
	}
}

func prefixOf(n *net.IPNet) netip.Prefix {
	if n == nil {
		return plan.Anywhere
	}
	bits, _ := n.Mask.Size()
	return netip.PrefixFrom(addrOf(n.IP), bits)
}

func addrOf(ip net.IP) netip.Addr {
	a, _ := netip.AddrFromSlice(ip)
	return a.Unmap()
}

// isGone reports whether an object to delete did not exist.
func isGone(err error) bool {
	return errors.Is(err, unix.ESRCH) || errors.Is(err, unix.ENODEV) || errors.Is(err, fs.ErrNotExist)
}

func familyOf(a netip.Addr) int {
	if a.Is6() {
		return netlink.FAMILY_V6
	}
	return netlink.FAMILY_V4
}
