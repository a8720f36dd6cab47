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
			return router.deleteFlowsWithout(seenReply|sourceNAT, translatedByRouter(want))
		}),
		r.hostFirewall.AfterReload(func() error {
			local, err := host.localAddresses(want.Floating)
			if err != nil {
				return err
			}
			err = host.deleteFlowsWithout(seenReply|sourceNAT, translatedByHost(local, want.UDPPorts))
			if len(want.FloatingUDPPorts) > 0 {
				err = errors.Join(err, host.deleteFlows(toOtherAlias(want.FloatingUDPPorts)))
			}
			return err
		}),
	)
	if err != nil {
		return fmt.Errorf("delete connections that began without the rules: %w", err)
	}
	return nil
}

// translatedByRouter selects the flows that still lead to a published port or a service's address, and those from this node's
// containers to the outside and to themselves.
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
		toPort := f.server == plan.RouterAddress.Addr() || plan.Aliases.Contains(f.server)
		return toPort || local[f.client] && (f.server == f.client || !routed[f.server] && !f.server.IsLoopback())
	}
}

// translatedByHost selects the flows from the router and from loopback addresses that need the host's address, and those that
// still lead to a published UDP port. A TCP connection to a closed port ends with a reset, and the kernel forgets it.
func translatedByHost(local hostAddresses, ports plan.UDPPorts) func(flow) bool {
	router := plan.RouterAddress.Addr()
	return func(f flow) bool {
		if local.contains(f.server) {
			return f.protocol == unix.IPPROTO_UDP && local.publishes(ports, f.server, f.serverPort)
		}
		return f.client == router || f.client.IsLoopback() && f.server == router
	}
}
