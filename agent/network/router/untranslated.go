package router

import (
	"errors"
	"fmt"
	"net/netip"

	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/agent/network/plan"
)

// The kernel applies NAT rules only to the first packet of a flow. A flow that begins while the rules are missing stays
// without its translation: a UDP client gets no answer as long as it sends, and the next TCP connection from the same
// port is refused for two minutes.

// deleteUntranslated deletes these flows if the tables of the router or the host were loaded again.
func (r *Router) deleteUntranslated(host, router *kernel, want plan.Objects) error {
	err := errors.Join(
		r.firewall.AfterReload(func() error {
			return router.deleteFlowsWithout(seenReply|translated, translatedByRouter(want))
		}),
		r.hostFirewall.AfterReload(func() error {
			local, err := host.localAddresses()
			if err != nil {
				return err
			}
			return host.deleteFlowsWithout(seenReply|translated, translatedByHost(local, want.UDPPorts))
		}),
	)
	if err != nil {
		return fmt.Errorf("delete connections that began without the rules: %w", err)
	}
	return nil
}

// translatedByRouter selects the flows to published ports, and those from this node's containers to services and to the outside.
func translatedByRouter(want plan.Objects) func(flow) bool {
	local, routed := map[netip.Addr]bool{}, map[netip.Addr]bool{}
	for _, c := range want.Containers {
		for _, a := range c.Addresses {
			local[a.Addr()] = true
		}
	}
	for r := range want.Routes {
		if r.Destination.IsSingleIP() {
			routed[r.Destination.Addr()] = true
		}
	}
	return func(f flow) bool {
		return f.server == plan.RouterAddress.Addr() || local[f.client] && !routed[f.server] && !f.server.IsLoopback()
	}
}

// translatedByHost selects the flows from the router to the outside, and those to published UDP ports. A TCP connection to
// a closed port ends with a reset, and the kernel forgets it.
func translatedByHost(local hostAddresses, ports plan.UDPPorts) func(flow) bool {
	return func(f flow) bool {
		if !local.contains(f.server) {
			return f.client == plan.RouterAddress.Addr()
		}
		return f.protocol == unix.IPPROTO_UDP && local.publishes(ports, f.server, f.serverPort)
	}
}
