package router

import (
	"net"

	"github.com/prometheus/procfs"
	"github.com/vishvananda/netlink"
	"golang.zx2c4.com/wireguard/wgctrl"

	"github.com/skep-project/skep/agent/network/overlay"
)

// SocketsAt returns the inodes of the sockets that listen on a port of this host, at any address. protocol is "tcp" or "udp".
func SocketsAt(protocol string, port uint16) (inodes []string, err error) {
	all, err := listSockets(protocol)
	for _, s := range all {
		if s.Number == port {
			inodes = append(inodes, s.inode)
		}
	}
	return inodes, err
}

// ProcessesWith returns a process for each of the sockets with the given inodes. A socket of the kernel or of another PID
// namespace has no entry.
func ProcessesWith(inodes ...string) map[string]procfs.Proc {
	missing, found := map[string]string{}, map[string]procfs.Proc{}
	for _, inode := range inodes {
		missing["socket:["+inode+"]"] = inode
	}
	processes, _ := procfs.AllProcs() // without /proc, there are no inodes either
	for _, p := range processes {
		if len(missing) == 0 {
			break
		}
		targets, _ := p.FileDescriptorTargets() // a process can end at any time
		for _, target := range targets {
			if inode, is := missing[target]; is {
				found[inode] = p
				delete(missing, target)
			}
		}
	}
	return found
}

// HasKernelPort reports whether the kernel has opened a UDP port of the host for a link of the router. No process owns such a
// socket. HasKernelPort is safe for concurrent use, and does not need a running daemon.
func (r *Router) HasKernelPort(port uint16) bool {
	router, err := openKernel(r.Namespace())
	if err != nil {
		return false // the host has no router
	}
	defer router.close()
	encrypting, _ := router.FindLink(overlay.WireGuardLink) // a link that cannot be read counts as absent
	if encrypting == nil {
		link, _ := router.FindLink(overlay.VXLANLink)
		vxlan, isVXLAN := link.(*netlink.Vxlan)
		return isVXLAN && vxlan.Flags&net.FlagUp != 0 && vxlan.Port == int(port)
	}
	var listens int
	err = router.Do(func() error {
		c, err := wgctrl.New()
		if err != nil {
			return err
		}
		defer func() { _ = c.Close() }() // it is only a socket
		device, err := c.Device(overlay.WireGuardLink)
		if err == nil {
			listens = device.ListenPort
		}
		return err
	})
	return err == nil && encrypting.Attrs().Flags&net.FlagUp != 0 && listens == int(port)
}
