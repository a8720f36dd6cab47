package router

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/agent/network/netns"
	"github.com/skep-project/skep/agent/network/nftables"
	"github.com/skep-project/skep/agent/network/overlay"
	"github.com/skep-project/skep/agent/network/plan"
)

// Fault returns why this host cannot connect containers to networks, in one sentence. It returns
// nil if it can, with or without encryption. It tries the sysctls, links and rules in a network
// namespace of their own, so the host stays as it is.
func Fault(ctx context.Context) error {
	if _, err := exec.LookPath("nft"); err != nil {
		return errors.New("the program nft is missing: install the package nftables")
	}
	return netns.DoNew(func() error {
		// netns.SetSysctl would not write, if the namespace has inherited this value from the host.
		if err := os.WriteFile("/proc/sys/net/ipv4/ip_forward", []byte("1"), 0); err != nil {
			return fmt.Errorf("the host does not allow the sysctls of a network: %w", err)
		}
		k, err := netlink.NewHandle(unix.NETLINK_ROUTE)
		if err != nil {
			return fmt.Errorf("open netlink: %w", err)
		}
		defer k.Close()
		veth := netlink.NewVeth(netlink.NewLinkAttrs())
		veth.Name, veth.PeerName = plan.HostLink, plan.Uplink
		if err := k.LinkAdd(veth); err != nil {
			return fmt.Errorf("the kernel cannot create a veth link: %w", err)
		}
		vxlan := &netlink.Vxlan{LinkAttrs: netlink.NewLinkAttrs(), VxlanId: overlay.VXLANID, Port: overlay.VXLANPort}
		vxlan.Name = overlay.VXLANLink
		if err := k.LinkAdd(vxlan); err != nil {
			return fmt.Errorf("the kernel cannot create a VXLAN link: %w", err)
		}
		return nftables.CheckTables(ctx, plan.SampleTables()...)
	})
}

// EncryptionFault returns why this host cannot encrypt the packets to other hosts, in one sentence.
// It returns nil if it can. Like Fault, it leaves the host as it is.
func EncryptionFault() error {
	return netns.DoNew(func() error {
		k, err := netlink.NewHandle(unix.NETLINK_ROUTE)
		if err != nil {
			return fmt.Errorf("open netlink: %w", err)
		}
		defer k.Close()
		return checkEncryption(k)
	})
}
