package plan

import (
	"errors"
	"maps"
	"net/netip"
	"reflect"
	"slices"

	"github.com/skep-project/skep/agent/network/diff"
	"github.com/skep-project/skep/agent/network/overlay"
	"github.com/skep-project/skep/agent/network/state"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/sealed"
)

// A Basis is everything on which the kernel's objects depend. The caller must not change it after a call of Difference.
type Basis struct {
	State    *state.State
	Attached map[id.ID]bool // true for the tasks of this node that have a namespace
	Key      sealed.Secret  // the private key for WireGuard; zero if the host cannot encrypt
	Underlay Underlay
	IPv6     IPv6Host
	Input    InputMode
	// HadTeams keeps the rules for teams after their last task, because a router can lose packets when its rules change.
	HadTeams bool
	// tunnels contains those of the plan. It is nil until Difference needs them.
	tunnels map[overlay.HardwareAddr]netip.Addr
	// spread contains that of the last plan for a part of state.
	spread map[*netip.Addr][]netip.Addr
}

// Plans contains the objects of a state for IPv4 and IPv6.
type Plans struct{ IPv4, IPv6 Objects }

// Plan returns all objects. A host that must encrypt and has no key gets none that lead to other nodes.
func (b *Basis) Plan() Plans {
	s := b.State
	if s.Encrypted && b.Key.IsZero() {
		s = withoutPeers(s)
	}
	o := planIPv4(s, b.Attached, b.Underlay)
	p := Plans{o, planIPv6(s, o, b.Underlay, b.IPv6)}
	b.addTeams(&p, s)
	p.addHosts(s, b.Underlay)
	b.addWayThroughHost(&p)
	p.addLimits(s)
	p.addLimitedNodes(s)
	return p
}

// addWayThroughHost adds the rules with which the host filters, routes and probes the connections to published ports.
func (b *Basis) addWayThroughHost(p *Plans) {
	p.addInputRules(b.Input)
	p.addStandIns(b.Underlay.StandIns)
	p.addProbe()
}

// HasHostOf reports whether packets leave and reach the host in the same way for both.
func (b *Basis) HasHostOf(other *Basis) bool {
	return reflect.DeepEqual(b.Underlay, other.Underlay) && reflect.DeepEqual(b.IPv6, other.IPv6) && b.Input == other.Input
}

// LocalAddresses returns the addresses of the attached containers.
func (b *Basis) LocalAddresses() map[netip.Addr]none {
	all := map[netip.Addr]none{}
	for x := range b.Attached {
		if t, has := b.State.Tasks.Find(x); has {
			for _, address := range t.Addresses() {
				all[address] = none{}
			}
		}
	}
	return all
}

// ErrManyChanges means that all objects must be compared.
var ErrManyChanges = errors.New("all objects have to be compared")

// Difference returns the objects of the services that differ in next or have a task in waiting: as they
// were, and as they must be. It fails if other objects can differ, too.
//
// A plan for some services contains the same objects for them as the plan for all, because services have
// only balancers in common.
func (b *Basis) Difference(next *Basis, waiting []id.ID) (before, after Plans, err error) {
	services, onlyServices := b.changes(next)
	for _, x := range waiting {
		if t, has := next.State.Tasks.Find(x); has {
			services[t.Service] = none{}
		}
	}
	ports := next.State.HasPorts()
	// A container can end after its task has left the state. That is a change, but of no object.
	unchanged := len(services) == 0 && maps.Equal(b.Attached, next.Attached)
	if unchanged || !onlyServices || ports != b.State.HasPorts() { // the first port needs more than its own objects
		return before, after, ErrManyChanges
	}
	if mayShare := ports || len(next.State.Floating) > 0; mayShare && (b.State.SharesPorts(services) || next.State.SharesPorts(services)) {
		return before, after, ErrManyChanges
	}
	if b.tunnels == nil {
		b.tunnels = planNode(b.State, b.Underlay).Tunnels
	}
	next.tunnels = b.tunnels
	tasks := b.changedTasks(next, services, waiting)
	was, is := b.State.Part(services, tasks, ports), next.State.Part(services, tasks, ports)
	before.IPv4, after.IPv4 = b.planPart(was), next.planPart(is)
	before.IPv4.addElements(after.IPv4)
	after.IPv4.addElements(before.IPv4)
	before.IPv6, after.IPv6 = planIPv6(was, before.IPv4, b.Underlay, b.IPv6), planIPv6(is, after.IPv4, next.Underlay, next.IPv6)
	b.addTeams(&before, was)
	next.addTeams(&after, is)
	b.addWayThroughHost(&before)
	next.addWayThroughHost(&after)
	before.addLimits(was)
	after.addLimits(is)
	return before, after, nil
}

// planPart returns the objects for a part of the state. It omits those that belong to no service.
func (b *Basis) planPart(s *state.State) Objects {
	if b.spread == nil {
		b.spread = map[*netip.Addr][]netip.Addr{}
	}
	o := newObjects(s)
	o.spread = b.spread
	o.Tunnels = b.tunnels // decide which tasks this node reaches
	o.addTasks(s, b.Attached, b.Underlay)
	o.Tunnels = nil
	return o
}

// changedTasks returns the tasks of some services whose own objects can differ in next: those that have changed, or are in
// waiting, and the ones of this node without a container or new connections, because they depend on the other tasks.
func (b *Basis) changedTasks(next *Basis, services map[id.ID]none, waiting []id.ID) map[id.ID]none {
	tasks := map[id.ID]none{}
	for _, x := range waiting {
		tasks[x] = none{}
	}
	for x := range services {
		old, now := b.State.Groups.Get(x).Tasks, next.State.Groups.Get(x).Tasks
		all := !b.State.Services.Get(x).Equal(next.State.Services.Get(x)) // each task has objects for the ports
		state.Compare(old, now, func(x id.ID, _, _ *state.Task) { tasks[x] = none{} })
		for _, r := range slices.Concat(old, now) {
			if all || r.Value.Node == next.State.Self && (r.Value.Stopping || !b.Attached[r.ID] || !next.Attached[r.ID]) {
				tasks[r.ID] = none{}
			}
		}
	}
	return tasks
}

// changes returns the services with another object or container than in next, and whether everything
// else is equal.
func (b *Basis) changes(next *Basis) (services map[id.ID]none, onlyServices bool) {
	services, onlyServices = b.State.Changes(next.State)
	started, ended := diff.Maps(next.Attached, b.Attached)
	for _, tasks := range []map[id.ID]bool{started, ended} {
		for x := range tasks {
			if t, has := next.State.Tasks.Find(x); has { // otherwise the service has changed, or the task is in no state
				services[t.Service] = none{}
			}
		}
	}
	return services, onlyServices && b.Key.Equal(next.Key) && b.HasHostOf(next)
}

// HasRoutesOf reports whether two plans differ only in their rules.
func (p Plans) HasRoutesOf(other Plans) bool {
	return p.IPv4.hasRoutesOf(other.IPv4) && p.IPv6.hasRoutesOf(other.IPv6)
}

func (o Objects) hasRoutesOf(other Objects) bool {
	sameTask := func(Container, Container) bool { return true } // it keeps its link
	return maps.Equal(o.Routes, other.Routes) && maps.Equal(o.Neighbours, other.Neighbours) && maps.EqualFunc(o.Containers, other.Containers, sameTask)
}

// withoutPeers returns the state for a host that must not send packets to others. Its containers
// only reach each other and the outside.
func withoutPeers(s *state.State) *state.State {
	alone := *s
	alone.Peers = nil
	return &alone
}
