package router

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
	"golang.zx2c4.com/wireguard/wgctrl"
	"golang.zx2c4.com/wireguard/wgctrl/wgtypes"

	"github.com/skep-project/skep/agent/network/netns"
	"github.com/skep-project/skep/agent/network/overlay"
	"github.com/skep-project/skep/agent/network/plan"
	"github.com/skep-project/skep/agent/network/tunnel"
	"github.com/skep-project/skep/internal/durable"
	"github.com/skep-project/skep/internal/sealed"
)

// A Tunnel controls the process that runs [tunnel.Run].
type Tunnel interface {
	// Start starts the process. If it runs, it reads its file again. The process runs on after
	// the end of ctx.
	Start(ctx context.Context) error
	// Stop ends the process and returns when it has ended.
	Stop(ctx context.Context) error
}

// tunnelFile contains the configuration of the tunnel process. It exists while the process runs.
const tunnelFile = "tunnel"

// TunnelFile returns the path of the configuration file of the tunnel process. It is safe for concurrent use.
func (r *Router) TunnelFile() string { return filepath.Join(r.cfg.files(), tunnelFile) }

var errNoTunnel = errors.New("the kernel has no WireGuard, and the daemon has no tunnel process")

// connectWireGuard creates, changes or deletes the link that encrypts. The kernel or the tunnel
// process does the work. The process uses the VXLAN link, and the other one only has the size of its packets.
func (r *Router) connectWireGuard(ctx context.Context, host, router *kernel, want overlay.WireGuard, above plan.VXLAN) error {
	link, err := router.FindLink(overlay.WireGuardLink)
	if err != nil {
		return err
	}
	if want.Node == 0 {
		return r.removeWireGuard(ctx, router, link)
	}
	if link == nil {
		// The process can still have the link of a former router, and keeps the namespace of that alive.
		if err := r.stopTunnel(ctx); err != nil {
			return err
		}
		r.peers = nil
		if err := removeTAP(router); err != nil { // the next link can be one of the kernel
			return err
		}
		if link, err = createWireGuard(host, router, r.cfg.TunnelOnly); err != nil {
			return err
		}
	}
	address := netip.PrefixFrom(want.Node.TunnelAddress(), overlay.TunnelBits)
	if err := configureLink(router, link, address, want.MTU); err != nil {
		return err
	}
	switch link.(type) {
	case *netlink.Wireguard:
		return r.configureKernel(host, router, want)
	case *netlink.Tuntap:
		if err := r.connectTAP(ctx, router, above); err != nil {
			return err
		}
		return r.configureTunnel(ctx, want)
	}
	return foreignLinkError(link, "the router")
}

// createWireGuard creates the link in the router. If the kernel has no WireGuard, or with tunnelOnly, it is a TUN link.
// No process uses that, but its type shows that the tunnel process encrypts.
func createWireGuard(host, router *kernel, tunnelOnly bool) (netlink.Link, error) {
	attrs := netlink.NewLinkAttrs()
	attrs.Name, attrs.Namespace = overlay.WireGuardLink, router.FD()
	err := error(unix.EOPNOTSUPP)
	if !tunnelOnly {
		// WireGuard opens its UDP socket in the namespace of the request, the host's.
		err = host.LinkAdd(&netlink.Wireguard{LinkAttrs: attrs})
	}
	if errors.Is(err, unix.EOPNOTSUPP) {
		err = router.Do(func() error { return addTUN(router.Handle, attrs.Name, netlink.TUNTAP_MODE_TUN) })
	}
	if err != nil {
		return nil, fmt.Errorf("create link %s: %w", overlay.WireGuardLink, err)
	}
	return router.LinkByName(overlay.WireGuardLink)
}

// addTUN creates a TUN or TAP link in the thread's namespace. It stays when the process ends that uses it.
func addTUN(k *netlink.Handle, name string, mode netlink.TuntapMode) error {
	attrs := netlink.NewLinkAttrs()
	attrs.Name = name
	return k.LinkAdd(&netlink.Tuntap{LinkAttrs: attrs, Mode: mode, Flags: netlink.TUNTAP_NO_PI | netlink.TUNTAP_VNET_HDR})
}

// configureLink gives a link exactly one address, and its MTU.
func configureLink(k *kernel, link netlink.Link, address netip.Prefix, mtu int) error {
	name := link.Attrs().Name
	if link.Attrs().MTU != mtu {
		if err := k.LinkSetMTU(link, mtu); err != nil {
			return fmt.Errorf("link %s: MTU %d: %w", name, mtu, err)
		}
	}
	all, err := netns.List(func() ([]netlink.Addr, error) { return k.AddrList(link, netlink.FAMILY_V4) })
	if err != nil {
		return fmt.Errorf("link %s: list addresses: %w", name, err)
	}
	for _, a := range all {
		if prefixOf(a.IPNet) != address {
			if err := k.AddrDel(link, &a); err != nil {
				return fmt.Errorf("link %s: delete address %s: %w", name, a.IPNet, err)
			}
		}
	}
	return k.Activate(name, address)
}

// configureKernel changes the kernel's WireGuard link by the differences, so connections continue.
func (r *Router) configureKernel(host, router *kernel, want overlay.WireGuard) error {
	private, err := wgtypes.NewKey(r.key.Reveal())
	if err != nil {
		return fmt.Errorf("link %s: private key: %w", overlay.WireGuardLink, err)
	}
	err = router.Do(func() error {
		c, err := wgctrl.New()
		if err != nil {
			return err
		}
		defer c.Close() //nolint:errcheck // it is only a socket
		have, err := c.Device(overlay.WireGuardLink)
		if err != nil {
			return err
		}
		handshakes := handshakesOf(have)
		silent := slices.DeleteFunc(r.silences.Update(handshakes, time.Now()), func(key wgtypes.Key) bool {
			p := want.Peers[key]
			if !p.IsUsed() {
				return false
			}
			_, err := host.RouteGet(p.Endpoint.Addr().AsSlice())
			return err != nil // WireGuard knows the address of such a host only from its packets, and would forget it
		})
		removed := removeSilent(have, silent)
		want = r.follow(want, handshakes)
		change, differs := wireguardChanges(want, private, have, r.peers)
		change.Peers = append(removed, change.Peers...)
		if !differs {
			return nil
		}
		return c.ConfigureDevice(overlay.WireGuardLink, change)
	})
	if err != nil {
		return fmt.Errorf("link %s with UDP port %d: %w", overlay.WireGuardLink, want.Port, err)
	}
	r.peers = want.Peers
	return nil
}

// configureTunnel writes the file of the tunnel process, and starts the process if it does not run.
func (r *Router) configureTunnel(ctx context.Context, want overlay.WireGuard) error {
	if r.cfg.Tunnel == nil {
		return errNoTunnel
	}
	dir, err := os.OpenRoot(r.cfg.files())
	if err != nil {
		return fmt.Errorf("open directory: %w", err)
	}
	defer dir.Close()                                     //nolint:errcheck // it is only a directory
	handshakes, _, _ := tunnel.ReadStatus(r.TunnelFile()) // the process may not run yet
	text := r.follow(want, handshakes).Text(r.key)
	old, err := durable.ReadFile(dir, tunnelFile)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if same := sealed.NewSecret(old).Equal(text); same && r.tunnelStarted {
		return nil
	} else if !same {
		if err := durable.WriteFile(dir, tunnelFile, text.Reveal()); err != nil {
			return err
		}
	}
	if err := r.cfg.Tunnel.Start(ctx); err != nil {
		return fmt.Errorf("start the tunnel process: %w", err)
	}
	r.tunnelStarted = true
	return nil
}

func (r *Router) removeWireGuard(ctx context.Context, router *kernel, link netlink.Link) error {
	if err := r.stopTunnel(ctx); err != nil || link == nil {
		return err
	}
	switch link.(type) {
	case *netlink.Wireguard, *netlink.Tuntap:
		return router.DeleteLink(link)
	}
	return foreignLinkError(link, "the router")
}

// stopTunnel ends the tunnel process, also one that an earlier daemon has started.
func (r *Router) stopTunnel(ctx context.Context) error {
	file := r.TunnelFile()
	if _, err := os.Lstat(file); errors.Is(err, fs.ErrNotExist) || r.cfg.Tunnel == nil {
		return nil
	}
	if err := r.cfg.Tunnel.Stop(ctx); err != nil {
		return fmt.Errorf("stop the tunnel process: %w", err)
	}
	r.tunnelStarted = false
	if err := os.Remove(file); err != nil {
		return fmt.Errorf("stop the tunnel process: %w", err)
	}
	return nil
}

// checkEncryption returns an error if the host can create neither kind of link. The caller's thread
// is in a namespace for tests.
func checkEncryption(k *netlink.Handle) error {
	attrs := netlink.NewLinkAttrs()
	attrs.Name = overlay.WireGuardLink
	kernelErr := k.LinkAdd(&netlink.Wireguard{LinkAttrs: attrs})
	if kernelErr == nil {
		return nil
	}
	if err := addTUN(k, overlay.WireGuardLink, netlink.TUNTAP_MODE_TUN); err != nil {
		return fmt.Errorf("the host cannot encrypt packets: the kernel has no WireGuard (%w), and /dev/net/tun does not work (%w)", kernelErr, err)
	}
	return nil
}
