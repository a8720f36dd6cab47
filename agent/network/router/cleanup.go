package router

import (
	"errors"
	"maps"
	"net/netip"

	"github.com/skep-project/skep/agent/network/diff"
	"github.com/skep-project/skep/agent/network/plan"
)

// A cleanup is the part of a change for which no new connection and no container waits: the connections of before
// that would go on to a wrong place.
type cleanup struct {
	// gone contains the addresses of tasks that have no route any more, and unready those that get no new connections.
	gone, unready map[netip.Addr]none
	ready         map[netip.Addr]none // new ones
	silent, lost  map[netip.Addr]none // see [plan.Objects]
	// The UDP ports that were published, and those that are.
	oldPorts, ports plan.UDPPorts
	// The same for the host ports at floating addresses.
	oldFloating, floating plan.FloatingUDPPorts
}

// newCleanup returns what is left to do after a change from old to next, which are parts of the plans.
func newCleanup(old, next plan.Objects, gone map[netip.Addr]none) *cleanup {
	c := &cleanup{gone: gone, silent: next.Silent, lost: next.Lost(), oldPorts: old.UDPPorts, ports: next.UDPPorts}
	c.oldFloating, c.floating = old.FloatingUDPPorts, next.FloatingUDPPorts
	c.ready, c.unready = diff.Maps(next.Ready, old.Ready)
	return c
}

// takeCleanups merges the cleanups, so that they share their dumps, and updates r.ready. If a UDP port has changed, the
// result has all of them.
func (r *Router) takeCleanups() *cleanup {
	all := &cleanup{gone: map[netip.Addr]none{}, unready: map[netip.Addr]none{}, silent: map[netip.Addr]none{}, lost: map[netip.Addr]none{}}
	for _, c := range r.cleanups {
		maps.Copy(all.gone, c.gone)
		maps.Copy(all.unready, c.unready)
		maps.Copy(all.silent, c.silent)
		maps.Copy(all.lost, c.lost)
		for a := range c.unready {
			delete(r.ready, a)
		}
		maps.Copy(r.ready, c.ready)
		if !c.oldPorts.Equal(c.ports) {
			all.oldPorts, all.ports = r.udpPorts, replacePorts(all.ports, r.udpPorts, c.oldPorts, c.ports)
		}
		if !c.oldFloating.Equal(c.floating) {
			all.oldFloating, all.floating = r.floatingUDPPorts, replacePorts(all.floating, r.floatingUDPPorts, c.oldFloating, c.floating)
		}
	}
	r.cleanups = nil
	return all
}

// replacePorts returns all with the ports of next instead of those of old. If all is nil, it begins with a copy of known.
func replacePorts[M ~map[K]V, K comparable, V any](all, known, old, next M) M {
	if all == nil {
		all = maps.Clone(known)
	}
	for p := range old {
		delete(all, p)
	}
	maps.Copy(all, next)
	return all
}

// isDone reports whether the kernel has no connections to delete.
func (c *cleanup) isDone() bool {
	return len(c.gone)+len(c.unready)+len(c.silent) == 0 && !c.changesPorts()
}

func (c *cleanup) changesPorts() bool {
	return !c.oldPorts.Equal(c.ports) || !c.oldFloating.Equal(c.floating)
}

// Complete does the part of the last update for which no container waits: it deletes the connections that would go on to a
// wrong place. It also returns the errors of the update on which only some connections depend: those over IPv6, and those of the
// host's routing rules and filters.
func (r *Router) Complete() error {
	r.cleanUpErr = r.cleanUp()
	return errors.Join(r.PortsError(), r.copiesErr, r.filtersErr)
}

// PortsError returns those errors of the last Complete after which a client can still reach a port that the update has closed.
func (r *Router) PortsError() error { return errors.Join(r.ipv6Err, r.cleanUpErr) }

// cleanUp completes the last update. If it fails, the next update compares all objects.
func (r *Router) cleanUp() error {
	c := r.takeCleanups()
	if c.isDone() {
		return nil
	}
	router, err := r.lastingKernel()
	if err == nil {
		r.open = nil // Avoid opens its own
		err = r.beside(func() error {
			return errors.Join(router.deleteUnanswered(c.silent), router.deleteBusyFlows(c.lost), r.deleteFlowsOf(router, c), r.deletePortFlowsOf(router, c))
		})
		r.closeKernel()
		r.open = router
	}
	if err != nil {
		r.last, r.cleanups = nil, nil
	}
	return err
}

// cleanUpAll does the same after a comparison. gone contains the addresses whose routes that has deleted.
func (r *Router) cleanUpAll(host, router *kernel, want plan.Objects, u plan.Underlay, gone map[netip.Addr]none) error {
	r.cleanups = nil // those of Avoid, which want includes
	err := r.beside(func() error {
		return errors.Join(router.deleteUnanswered(want.Silent), router.deleteBusyFlows(want.Lost()), r.deleteRouterFlows(router, want.Ready, gone),
			r.deleteFloatingFlows(host, want), r.deletePortFlows(host, router, want.UDPPorts), r.deleteFloatingPortFlows(host, router, want.FloatingUDPPorts),
			r.deleteUntranslated(host, router, want), host.deleteLoopbackFlows(u.Listeners))
	})
	if err != nil {
		r.last, r.cleanups = nil, nil
	}
	return err
}

// Finish does what no connection needs, unless that is done: it records the index of the last update in the kernel, and
// deletes unused balancers. After an error, the next update compares all objects.
func (r *Router) Finish() error {
	if r.unrecorded == 0 {
		return nil
	}
	router, err := r.lastingKernel()
	if err == nil {
		err = errors.Join(setIndex(router, r.unrecorded), r.firewall.DeleteUnused(r.Namespace()))
	}
	r.unrecorded = 0
	if err != nil {
		r.last = nil
	}
	return err
}

// deleteFlowsOf does the same as deleteRouterFlows for a part of the tasks.
func (r *Router) deleteFlowsOf(router *kernel, c *cleanup) error {
	if len(c.gone)+len(c.unready) == 0 {
		return nil
	}
	err := router.deleteOutdatedFlows(r.ready, c.gone)
	if err != nil {
		r.ready = nil
	}
	return err
}

// deletePortFlowsOf does the same as deletePortFlows and deleteFloatingPortFlows if a port has changed.
func (r *Router) deletePortFlowsOf(router *kernel, c *cleanup) error {
	if !c.changesPorts() {
		return nil
	}
	host, err := openKernel(r.cfg.HostNamespace)
	if err != nil {
		return err
	}
	defer host.close()
	if !c.oldPorts.Equal(c.ports) {
		err = r.deletePortFlows(host, router, c.ports)
	}
	if !c.oldFloating.Equal(c.floating) {
		err = errors.Join(err, r.deleteFloatingPortFlows(host, router, c.floating))
	}
	return err
}
