package router

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"time"

	"github.com/skep-project/skep/agent/network/diff"
	"github.com/skep-project/skep/agent/network/overlay"
	"github.com/skep-project/skep/agent/network/plan"
	"github.com/skep-project/skep/agent/network/state"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/sealed"
)

// A Target is what the kernel's objects must match.
type Target struct {
	State *state.State
	// Index is that of the cluster state from which the state was built, see [Router.IsNewerThan].
	Index uint64
	// Attached is the result of [Router.Attached].
	Attached map[id.ID]bool
	// Waiting contains the tasks that need a result. Their namespace can be a new one.
	Waiting []id.ID
	// Key is the private key for the packets to other hosts; zero if the host cannot encrypt.
	Key sealed.Secret
	// Silent contains the nodes whose tasks to avoid.
	Silent map[overlay.Number]overlay.Outage
	// GiveWay reports whether a comparison should stop with [ErrGaveWay]. May be nil.
	GiveWay func() bool
	// Beside runs slow work, such as a dump of all flows, and can call [Router.Avoid] concurrently with it. The router uses it
	// until the next update. May be nil.
	Beside func(work func() error) error
}

// Update makes the kernel's objects match the target. It returns the result for each connected task. If only
// services differ from the last state, it changes only their objects, so the cost of a change depends on the size
// of these services. At least every 30 s, it compares all objects with the kernel. Call [Router.Complete] next.
func (r *Router) Update(ctx context.Context, t Target) (map[id.ID]error, error) {
	r.target.Beside = t.Beside // also if the update fails
	last, local := r.last, (&plan.Basis{State: t.State, Attached: t.Attached}).LocalAddresses()
	r.last, r.key = nil, t.Key
	r.hadTeams = r.hadTeams || len(t.State.Teams) > 0
	if err := r.disconnectUnknown(t, last); err != nil {
		return nil, err
	}
	c := &comparison{Target: t, avoiding: t.State.Avoiding(t.Silent, t.Attached), intact: last}
	if last != nil && time.Since(r.compared) < CheckInterval {
		results, err := r.updateServices(ctx, last, c.avoiding, t.Index, t.Attached, t.Waiting)
		if err == nil {
			r.local, r.target = local, t
			return results, nil
		}
		if !errors.Is(err, plan.ErrManyChanges) {
			c.intact = nil
		}
		r.cfg.Log.LogAttrs(ctx, slog.LevelDebug, "comparing all objects of the container network", slog.Any("reason", err))
	}
	_ = r.Finish() // without it, apply needs nft to delete unused balancers; it corrects what has failed
	results, err := r.apply(ctx, c)
	if errors.Is(err, ErrGaveWay) {
		r.last = last
		r.Invalidate()
	}
	if err != nil {
		return results, err
	}
	if t.State.NeedsRouter() { // otherwise the flows are gone with the router
		// The kernel deletes the route of a container with its link, so the comparison may not have found it.
		_, gone := diff.Maps(local, r.local)
		r.cleanups = append(r.cleanups, &cleanup{gone: gone})
	}
	r.local = local
	return results, nil
}

// Invalidate makes the next update compare all objects with the kernel.
func (r *Router) Invalidate() { r.compared = time.Time{} }

// Differs reports whether another program has changed the host's rules, settings or addresses or the router's rules since
// the last update, or has begun or ceased to listen on the port of a team. It also returns true if it cannot read them.
func (r *Router) Differs() bool {
	changed, err := r.hostDiffers()
	return changed || err != nil || r.rulesHaveChanged()
}

// cannotEncrypt reports whether this host must send no packets to other hosts.
func (r *Router) cannotEncrypt(s *state.State) bool { return s.Encrypted && r.key.IsZero() }

// NextComparison returns when the next update that compares all objects is due.
func (r *Router) NextComparison() time.Time {
	if r.last == nil {
		return time.Now().Add(CheckInterval)
	}
	return r.compared.Add(CheckInterval)
}

// updateServices changes the objects of the services that differ from the last state or have a task in
// waiting. It fails if other objects can differ, too.
func (r *Router) updateServices(ctx context.Context, last *plan.Basis, s *state.State, index uint64, attached map[id.ID]bool, waiting []id.ID) (map[id.ID]error, error) {
	if r.PeerHasNewKey() || r.cannotEncrypt(s) {
		return nil, plan.ErrManyChanges
	}
	next := &plan.Basis{State: s, Attached: attached, Key: r.key, Underlay: last.Underlay, IPv6: last.IPv6, Input: last.Input, HadTeams: r.hadTeams}
	// The MTU of a new container's link never changes, and a process of the host can listen on a new port.
	if len(waiting) > 0 || !maps.Equal(attached, last.Attached) || !maps.Equal(s.TeamPorts(), last.State.TeamPorts()) {
		if err := r.observeClients(next); err != nil {
			return nil, err
		}
	}
	results, err := r.change(ctx, last, next, waiting)
	if err != nil {
		return nil, err
	}
	r.last, r.unrecorded = next, index
	return results, nil
}

// change changes the objects of [plan.Basis.Difference].
func (r *Router) change(ctx context.Context, last, next *plan.Basis, waiting []id.ID) (map[id.ID]error, error) {
	before, after, err := last.Difference(next, waiting)
	if err != nil {
		return nil, err
	}
	if len(waiting) > 0 || !before.HasRoutesOf(after) {
		return r.replace(ctx, before, after, waiting)
	}
	if err = r.replaceRules(ctx, before, after); err == nil {
		r.cleanups = append(r.cleanups, newCleanup(before.IPv4, after.IPv4, nil))
	}
	return nil, err
}

// observeClients finds out how packets leave and reach the host now. It changes nothing.
func (r *Router) observeClients(next *plan.Basis) error {
	host, err := openKernel(r.cfg.HostNamespace)
	if err != nil {
		return err
	}
	defer host.close()
	now, err := host.findUnderlay(next.State, r.cfg.Address)
	if err != nil {
		return err
	}
	// Only prepareHost changes it, and only for other links.
	now.RouterOnly = next.Underlay.RouterOnly
	now.StandIns = next.Underlay.StandIns // see RoutingDiffers
	next.Underlay = now
	next.IPv6, err = r.findIPv6Clients(host)
	return err
}

// hostDiffers reports whether the host differs from what the last update relied on.
func (r *Router) hostDiffers() (bool, error) {
	if r.last == nil {
		return r.hostHasChanged(), nil
	}
	now := *r.last
	if err := r.observeClients(&now); err != nil {
		return false, err
	}
	return r.hostHasChanged() || !r.last.HasHostOf(&now), nil
}

// replace changes the kernel's objects from old to next, in the same order as apply. It leaves to cleanUp what no
// new connection needs. It returns the results of connectChanged.
func (r *Router) replace(ctx context.Context, old, next plan.Plans, waiting []id.ID) (map[id.ID]error, error) {
	router, err := r.lastingKernel()
	if err != nil {
		return nil, err
	}
	supportsIPv6 := r.supportsIPv6(ctx)
	if err := router.addBackends(next.IPv4, old.IPv4); err != nil {
		return nil, err
	}
	if supportsIPv6 {
		if err := router.overIPv6().addBackends(next.IPv6, old.IPv6); err != nil {
			return nil, err
		}
	}
	if err := r.replaceRules(ctx, old, next); err != nil {
		return nil, err
	}
	gone, err := router.removeRoutes(next.IPv4, old.IPv4)
	if err != nil {
		return nil, err
	}
	results, err := r.connectChanged(router, old.IPv4.Containers, next.IPv4.Containers, waiting)
	for _, failed := range results {
		err = errors.Join(err, failed)
	}
	if err != nil {
		return nil, err
	}
	forgetContainers(&old.IPv4, results)
	err = router.addRoutes(next.IPv4, old.IPv4)
	if err == nil && supportsIPv6 {
		err = r.replaceIPv6(router.overIPv6(), old.IPv6, next, results)
	}
	if err == nil {
		r.cleanups = append(r.cleanups, newCleanup(old.IPv4, next.IPv4, gone))
	}
	return results, err
}

// replaceRules changes the rules of the router and the host.
func (r *Router) replaceRules(ctx context.Context, old, next plan.Plans) error {
	return errors.Join(
		r.firewall.Change(r.Namespace(), r.tables(ctx, old.IPv4.Router, old.IPv6.Router), r.tables(ctx, next.IPv4.Router, next.IPv6.Router)),
		r.hostFirewall.Change(r.cfg.HostNamespace, r.tables(ctx, old.IPv4.Host, old.IPv6.Host), r.tables(ctx, next.IPv4.Host, next.IPv6.Host)),
	)
}

// connectChanged creates the links of new containers, and deletes those of containers that are gone. The others have
// theirs: its values depend on the networks and on the host, which are the same. Only the namespace of a task in
// waiting can be a new one. It returns the result for each container whose link can be new.
func (r *Router) connectChanged(router *kernel, old, next map[id.ID]plan.Container, waiting []id.ID) (map[id.ID]error, error) {
	for x, c := range old {
		if _, stays := next[x]; stays {
			continue
		}
		link, err := router.FindLink(c.Link)
		if err == nil && link != nil && isVeth(link, overlay.GatewayHardwareAddr) {
			err = router.DeleteLink(link)
		}
		if err != nil {
			return nil, err
		}
	}
	results := map[id.ID]error{}
	for x, c := range next {
		if _, had := old[x]; had && !slices.Contains(waiting, x) {
			continue
		}
		link, err := router.FindLink(c.Link)
		if err == nil {
			err = connect(router, x, c, link, r.TaskNamespace(x))
		}
		if results[x] = err; err != nil {
			results[x] = fmt.Errorf("task %s: %w", x, err)
		}
	}
	return results, nil
}

// replaceIPv6 changes the links and routes for IPv6. connected contains the containers whose link can be new. Those that
// stay connected without IPv6 lose their addresses, see connectIPv6Containers.
func (r *Router) replaceIPv6(router *kernel, old plan.Objects, next plan.Plans, connected map[id.ID]error) error {
	if _, err := router.removeRoutes(next.IPv6, old); err != nil {
		return err
	}
	if err := r.connectNewIPv6Containers(router, next.IPv6.Containers, connected); err != nil {
		return err
	}
	for x, c := range old.Containers {
		_, stays := next.IPv4.Containers[x]
		if _, has := next.IPv6.Containers[x]; has || !stays {
			continue
		}
		if err := r.turnOffIPv6(router, x, c.Link); err != nil {
			return err
		}
		delete(r.ipv6Links, x)
	}
	forgetContainers(&old, connected)
	return router.addRoutes(next.IPv6, old)
}

// forgetContainers removes the objects that the kernel deletes with the links of the given containers.
func forgetContainers(o *plan.Objects, tasks map[id.ID]error) {
	links := map[string]none{}
	for x := range tasks {
		links[plan.LinkOf(x)] = none{}
	}
	maps.DeleteFunc(o.Routes, func(_ plan.RouteKey, to plan.Hop) bool { _, is := links[to.Link]; return is })
	maps.DeleteFunc(o.Neighbours, func(n plan.Neighbour, _ overlay.HardwareAddr) bool { _, is := links[n.Link]; return is })
}
