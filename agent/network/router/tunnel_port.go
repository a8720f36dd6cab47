package router

import (
	"errors"
	"io/fs"
	"os"
	"slices"
	"syscall"

	"github.com/skep-project/skep/agent/network/netns"
	"github.com/skep-project/skep/agent/network/tunnel"
)

// TunnelLacksPort reports whether the tunnel process should run but does not, while another program uses its UDP port. If the
// kernel encrypts, Update returns EADDRINUSE instead. It is safe for concurrent use.
func (r *Router) TunnelLacksPort(port uint16) bool {
	if _, err := os.Lstat(r.TunnelFile()); err != nil {
		return false
	}
	if _, _, err := tunnel.ReadStatus(r.TunnelFile()); !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, syscall.ECONNREFUSED) {
		return false // the process runs, so the port can be its own
	}
	var all []socket
	err := netns.Do(r.cfg.HostNamespace, func() (err error) { all, err = listSockets("udp"); return err })
	return err == nil && slices.ContainsFunc(all, func(s socket) bool { return s.Number == port })
}
