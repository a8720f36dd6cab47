package reconcile

import (
	"bytes"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/invariant"
	"github.com/skep-project/skep/internal/phrase"
	"github.com/skep-project/skep/manager/allocate"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// networkAddresses contains the free addresses of one network during a round.
type networkAddresses struct {
	*allocate.Allocator
	// shortage is the reason for a task that gets no address.
	shortage string
	// retry is the earliest time at which another address can be free.
	retry time.Time
}

// addresses returns the free addresses of a network. All services of the round share them,
// so it never plans an address twice.
func (r *round) addresses(network id.ID) *networkAddresses {
	if a := r.networks[network]; a != nil {
		return a
	}
	a := &networkAddresses{shortage: fmt.Sprintf("network %s does not exist", network), retry: r.now.Add(store.AddressQuarantine)}
	n := r.snap.Network(network)
	if n != nil {
		a.shortage = phrase.NoFreeAddress(n.GetSpec().GetName())
	}
	var held []netip.Addr
	for h := range r.snap.AddressHolders(network) {
		if h.Free(r.now.UnixNano()) {
			continue
		}
		if h.ReleasedAt != 0 {
			if free := time.Unix(0, h.ReleasedAt).Add(store.AddressQuarantine); free.Before(a.retry) {
				a.retry = free
			}
		}
		held = append(held, h.Addr())
	}
	previous, ok := r.lastAddresses[network]
	if !ok && len(held) > 0 { // this leader has planned none in the network
		previous = held[len(held)-1]
	}
	a.Allocator = allocate.New(n.GetSubnets(), held, previous)
	r.networks[network] = a
	return a
}

// attachable returns how many of n tasks can have an address in each of the networks. If this
// is less than n, it also returns the reason, and the service is planned again when another
// address can be free.
func (r *round) attachable(networks []id.ID, n int, o *outcome) (possible int, shortage string) {
	if len(networks) > 0 {
		if reason := r.unknownAddresses(o); reason != "" {
			return 0, reason
		}
	}
	for _, x := range networks {
		if a := r.addresses(x); a.Free() < n {
			n, shortage = a.Free(), a.shortage
			o.wakeAt(a.retry)
		}
	}
	return n, shortage
}

// unknownAddresses explains why it is not known yet which addresses are free, or returns "". A restored state can be
// older than running tasks, so a new task could get the address of one.
func (r *round) unknownAddresses(o *outcome) string {
	if r.snap.Cluster().GetHistoryIndex() == 0 {
		return ""
	}
	if r.withUnknownTasks == nil {
		r.withUnknownTasks = r.silentNodes(r.mayHaveUnknownTasks)
	}
	silent := r.withUnknownTasks
	if len(silent.expected) == 0 {
		return ""
	}
	o.unplaced = true // the report of a node makes the service dirty
	if !silent.change.IsZero() {
		o.wakeAt(silent.change)
	}
	return "addresses may be in use on a node that has not connected since the swarm was restored: " + joinNames(silent.expected)
}

// mayHaveUnknownTasks reports whether containers on n may still use the addresses of tasks that the restored state does
// not know. n disconnects them when it applies its first assignments.
func (r *round) mayHaveUnknownTasks(n *modelv1.Node) bool {
	cluster, reported := r.snap.Cluster(), n.GetDescription().GetHistory()
	switch {
	case n.GetMeta().GetCreatedIndex() >= cluster.GetHistoryIndex(): // it joined after the restore, without containers
		return false
	case len(reported) > 0:
		return !bytes.Equal(reported, cluster.GetHistory())
	}
	return r.snap.AwaitsVolumes(n) // an older agent gets its assignments when it sends its first description
}

// attach chooses an address in each of the networks. The caller has checked with attachable
// that they have one.
func (r *round) attach(networks []id.ID) []*modelv1.Attachment {
	if len(networks) == 0 {
		return nil
	}
	all := make([]*modelv1.Attachment, len(networks))
	for i, x := range networks {
		address, ok := r.addresses(x).Next()
		invariant.Check(ok, "network %s has a free address for a task that is placed", x)
		r.lastAddresses[x] = address
		all[i] = store.Attachment{Network: x, Address: address.As4()}.Proto()
	}
	return all
}

// templateNetworks returns the networks of a revision, in the order of its template.
func (sp *servicePlanner) templateNetworks(number uint64) (networks []id.ID) {
	for _, m := range sp.snap.Revision(sp.id, number).GetTemplate().GetNetworks() {
		if x := id.Of(m.GetNetwork()); !slices.Contains(networks, x) {
			networks = append(networks, x)
		}
	}
	return networks
}

// usedNetworks returns the networks in which the service has tasks or can get some. During an
// update these include the networks of the current revision, to which the service can still
// return.
func (sp *servicePlanner) usedNetworks(svc *modelv1.Service) []id.ID {
	networks := sp.templateNetworks(svc.GetTarget())
	add := func(x id.ID) {
		if !slices.Contains(networks, x) {
			networks = append(networks, x)
		}
	}
	if svc.GetCurrent() != svc.GetTarget() {
		for _, x := range sp.templateNetworks(svc.GetCurrent()) {
			add(x)
		}
	}
	for _, t := range sp.tasks {
		if !t.Terminal() {
			for _, a := range t.Attachments {
				add(a.Network)
			}
		}
	}
	return networks
}

// planVirtualAddresses returns svc with one virtual address per network that it uses, or svc
// itself if it has them. A service that is being removed keeps its addresses, and one with
// DNS round robin has none. No container reaches another one in an isolated network, so a
// virtual address there would have no use.
func (sp *servicePlanner) planVirtualAddresses(svc *modelv1.Service, o *outcome) *modelv1.Service {
	if svc.GetRemoving() {
		return svc
	}
	var missing []id.ID
	if svc.GetSpec().GetEndpointMode() != modelv1.EndpointMode_ENDPOINT_MODE_DNSRR {
		missing = slices.DeleteFunc(sp.usedNetworks(svc), func(x id.ID) bool { return sp.snap.Network(x).GetSpec().GetIsolated() })
	}
	var addresses []*modelv1.Attachment
	for _, a := range svc.GetVirtualAddresses() {
		if i := slices.Index(missing, id.Of(a.GetNetwork())); i >= 0 {
			addresses, missing = append(addresses, a), slices.Delete(missing, i, i+1)
		}
	}
	changed := len(addresses) < len(svc.GetVirtualAddresses())
	for _, x := range missing {
		if n, shortage := sp.attachable([]id.ID{x}, 1, o); n == 0 {
			sp.Log.Warn("no virtual address is free for a service, retrying",
				slog.String("service", svc.GetSpec().GetName()), slog.String("reason", shortage))
			continue
		}
		addresses, changed = append(addresses, sp.attach([]id.ID{x})...), true
	}
	if !changed {
		return svc
	}
	svc = proto.CloneOf(svc)
	svc.VirtualAddresses = addresses
	return svc
}
