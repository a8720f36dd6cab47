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
	silent        map[netip.Addr]none // see [plan.Objects]
	// The UDP ports that were published, and those that are.
	oldPorts, ports plan.UDPPorts
}

// newCleanup returns what is left to do after a change from old to next, which are parts of the plans.
func newCleanup(old, next plan.Objects, gone map[netip.Addr]none) *cleanup {
	c := &cleanup{gone: gone, silent: next.Silent, oldPorts: old.UDPPorts, ports: next.UDPPorts}
	c.ready, c.unready = diff.Maps(next.Ready, old.Ready)
	return c
}

// isDone reports whether the kernel has no connections to delete.
func (c *cleanup) isDone() bool {
	return len(c.gone)+len(c.unready)+len(c.silent) == 0 && c.oldPorts.Equal(c.ports)
}

// Complete does the part of the last update for which no container waits: it deletes the connections that would go on to a
// wrong place. It also returns the errors of the update over IPv6, on which connections over IPv4 do not depend.
func (r *Router) Complete() error { return errors.Join(r.ipv6Err, r.cleanUp()) }

// cleanUp completes the last update. If it fails, the next update compares all objects.
func (r *Router) cleanUp() (err error) {
	c := r.cleanup
	if c == nil {
		return nil
	}
	r.cleanup = nil
	for a := range c.unready {
		delete(r.ready, a)
	}
	if maps.Copy(r.ready, c.ready); c.isDone() {
		return nil
	}
	router, err := r.lastingKernel()
	if err == nil {
		err = errors.Join(router.deleteUnanswered(c.silent), r.deleteFlowsOf(router, c), r.deletePortFlowsOf(router, c))
	}
	if err != nil {
		r.last = nil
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

// deletePortFlowsOf does the same as deletePortFlows for a part of the ports.
func (r *Router) deletePortFlowsOf(router *kernel, c *cleanup) error {
	if c.oldPorts.Equal(c.ports) {
		return nil
	}
	ports := maps.Clone(r.udpPorts)
	for p := range c.oldPorts {
		delete(ports, p)
	}
	maps.Copy(ports, c.ports)
	host, err := openKernel(r.cfg.HostNamespace)
	if err != nil {
		return err
	}
	defer host.close()
	return r.deletePortFlows(host, router, ports)
}
