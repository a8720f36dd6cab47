package router

import (
	"context"
	"fmt"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/agent/network/overlay"
	"github.com/skep-project/skep/agent/network/plan"
)

// With the tunnel process, the router's VXLAN link is a TAP link, and the process adds the VXLAN headers itself. The
// rules and routes are the same as for the kernel's VXLAN link.

// connectTAP creates or changes the TAP link. It replaces a VXLAN link of the kernel, which the tunnel process cannot open.
func (r *Router) connectTAP(ctx context.Context, router *kernel, want plan.VXLAN) error {
	link, err := router.FindLink(overlay.VXLANLink)
	if err != nil {
		return err
	}
	if _, is := link.(*netlink.Vxlan); is {
		if err := router.DeleteLink(link); err != nil {
			return err
		}
		link = nil
	}
	if link == nil {
		if err := r.stopTunnel(ctx); err != nil { // it uses a former link
			return err
		}
		if link, err = createTAP(router, want.Node.HardwareAddr()); err != nil {
			return fmt.Errorf("create link %s: %w", overlay.VXLANLink, err)
		}
	}
	if link.Attrs().MTU != want.MTU {
		if err := router.LinkSetMTU(link, want.MTU); err != nil {
			return fmt.Errorf("link %s: MTU %d: %w", overlay.VXLANLink, want.MTU, err)
		}
		r.tunnelStarted = false // the process reads the MTU with its file
	}
	return nil
}

func createTAP(router *kernel, a overlay.HardwareAddr) (netlink.Link, error) {
	if err := router.Do(func() error { return addTUN(router.Handle, overlay.VXLANLink, netlink.TUNTAP_MODE_TAP) }); err != nil {
		return nil, err
	}
	link, err := router.LinkByName(overlay.VXLANLink)
	if err == nil {
		err = router.LinkSetHardwareAddr(link, a.Bytes())
	}
	return link, err
}

// removeTAP deletes the VXLAN link if it is a TAP link.
func removeTAP(router *kernel) error {
	link, err := router.FindLink(overlay.VXLANLink)
	if _, is := link.(*netlink.Tuntap); is {
		return router.DeleteLink(link)
	}
	return err
}

// isTAP reports whether a link is a TAP link. Unlike the kernel's VXLAN link, it has no forwarding table, because
// the tunnel process finds the host of a frame by its hardware address. The methods below treat the table as
// correct for every node that is a permanent neighbour.
func (k *kernel) isTAP(index int) bool {
	link, err := k.LinkByIndex(index)
	_, is := link.(*netlink.Tuntap)
	return err == nil && is
}

// NeighList replaces that of [netlink.Handle].
func (k *kernel) NeighList(index, family int) ([]netlink.Neigh, error) {
	all, err := k.Handle.NeighList(index, family)
	if family != unix.AF_BRIDGE || err != nil {
		return all, err
	}
	link, err := k.FindLink(overlay.VXLANLink)
	if _, is := link.(*netlink.Tuntap); !is {
		return all, err
	}
	neighbours, err := k.Handle.NeighList(link.Attrs().Index, netlink.FAMILY_V4)
	for _, n := range neighbours {
		if n.State == netlink.NUD_PERMANENT && len(n.HardwareAddr) == len(overlay.HardwareAddr{}) {
			to := overlay.HardwareAddr(n.HardwareAddr).Number()
			for _, a := range []overlay.HardwareAddr{to.HardwareAddr(), to.SolicitedHardwareAddr()} {
				all = append(all, *tunnelEntry(a, to.TunnelAddress(), n.LinkIndex))
			}
		}
	}
	return all, err
}

// NeighSet replaces that of [netlink.Handle].
func (k *kernel) NeighSet(n *netlink.Neigh) error {
	if n.Family == unix.AF_BRIDGE && k.isTAP(n.LinkIndex) {
		return nil
	}
	return k.Handle.NeighSet(n)
}

// NeighAppend replaces that of [netlink.Handle].
func (k *kernel) NeighAppend(n *netlink.Neigh) error {
	if k.isTAP(n.LinkIndex) {
		return nil
	}
	return k.Handle.NeighAppend(n)
}

// NeighDel replaces that of [netlink.Handle].
func (k *kernel) NeighDel(n *netlink.Neigh) error {
	if n.Family == unix.AF_BRIDGE && k.isTAP(n.LinkIndex) {
		return nil
	}
	return k.Handle.NeighDel(n)
}
