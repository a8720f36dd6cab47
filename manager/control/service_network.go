package control

import (
	"bytes"
	"fmt"
	"iter"
	"slices"
	"strings"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/faults"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/networkspec"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/servicespec"
	"github.com/skep-project/skep/manager/control/lookup"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A networkEdit contains the changes that a request makes to the networks of a service.
type networkEdit struct {
	remove []string
	add    []*controlv1.NetworkRef
}

func (e networkEdit) isEmpty() bool { return len(e.remove)+len(e.add) == 0 }

// apply returns the networks of the service after the edit. have are the networks in the
// request's template, and before are those that the service has now.
func (e networkEdit) apply(tx *store.Tx, service string, have, before []*modelv1.NetworkMembership) ([]*modelv1.NetworkMembership, error) {
	add := slices.DeleteFunc(slices.Clone(e.add), isHostNetwork)
	if len(have)+len(e.remove)+len(add) == 0 {
		return nil, nil
	}
	out, err := disconnect(tx.Snapshot, have, e.remove)
	if err != nil {
		return nil, err
	}
	if out, err = connect(tx, service, out, add); err != nil {
		return nil, err
	}
	if len(out) > 0 && slices.ContainsFunc(e.add, isHostNetwork) {
		return nil, rpc.Refuse(rpc.Errorf(errdefs.ErrInvalidArgument, "service %s: a service in the network of its hosts can have no other network", service),
			"omit either host or the other networks; service update removes networks with --network-rm")
	}
	return out, checkMemberships(tx, service, out, before)
}

// disconnect returns all without the networks to which refs refer.
func disconnect(snap *store.Snapshot, all []*modelv1.NetworkMembership, refs []string) ([]*modelv1.NetworkMembership, error) {
	all = slices.Clone(all)
	for _, ref := range refs {
		x, err := memberNetwork(snap, all, ref)
		if err != nil {
			return nil, err
		}
		all = slices.DeleteFunc(all, func(m *modelv1.NetworkMembership) bool { return bytes.Equal(m.GetNetwork(), x[:]) })
	}
	return all, nil
}

// disconnectWarnings returns a warning for each network in refs that a service is not connected to. old is the service before the
// update that disconnects it.
func disconnectWarnings(snap *store.Snapshot, old *modelv1.Service, refs []string) (warnings []string) {
	have := snap.Revision(id.Of(old.GetId()), old.GetTarget()).GetTemplate().GetNetworks()
	for _, ref := range refs {
		if x, err := memberNetwork(snap, have, ref); err == nil && !x.IsZero() && !connectedTo(have, x) {
			warnings = append(warnings, fmt.Sprintf("service %s was not connected to network %s", old.GetSpec().GetName(), snap.Network(x).GetSpec().GetName()))
		}
	}
	return warnings
}

// connect returns all with the networks to which refs refer.
func connect(tx *store.Tx, service string, all []*modelv1.NetworkMembership, refs []*controlv1.NetworkRef) ([]*modelv1.NetworkMembership, error) {
	var added []*modelv1.NetworkMembership
	for _, ref := range refs {
		m, err := newMembership(tx, ref)
		if err != nil {
			return nil, err
		}
		if connectedTo(all, id.Of(m.GetNetwork())) {
			return nil, rpc.Refuse(rpc.Errorf(errdefs.ErrAlreadyExists, "service %s is already attached to network %s", service, ref.GetRef()),
				"to change its aliases, also remove the network in the same command: --network-rm "+ref.GetRef())
		}
		added = append(added, m)
	}
	return append(all, added...), nil
}

// memberNetwork returns the network to which ref refers. Networks of the service come first,
// because one that is being removed has no name.
func memberNetwork(snap *store.Snapshot, have []*modelv1.NetworkMembership, ref string) (id.ID, error) {
	for _, m := range have {
		if x := id.Of(m.GetNetwork()); snap.Network(x).GetSpec().GetName() == ref {
			return x, nil
		}
	}
	if strings.EqualFold(ref, clusterspec.HostNetwork) {
		return id.ID{}, nil
	}
	return idOrError(network(snap, ref))
}

// newMembership returns the membership in the network to which ref refers. It creates the
// isolated network if necessary.
func newMembership(tx *store.Tx, ref *controlv1.NetworkRef) (*modelv1.NetworkMembership, error) {
	name := ref.GetRef()
	if isIsolatedNetwork(name) {
		name = clusterspec.IsolatedNetwork
		if err := ensureIsolatedNetwork(tx); err != nil {
			return nil, err
		}
	}
	n, err := network(tx.Snapshot, name)
	if err != nil && networkspec.IsReserved(ref.GetRef()) {
		return nil, rpc.Refuse(rpc.Errorf(errdefs.ErrInvalidArgument, "network %s is not supported by this version", ref.GetRef()),
			"create a network with: ctl network create NAME")
	}
	if err != nil {
		return nil, err
	}
	var aliases []string
	for _, a := range ref.GetAliases() {
		if !slices.Contains(aliases, a) {
			aliases = append(aliases, a)
		}
	}
	return &modelv1.NetworkMembership{Network: n.GetId(), Aliases: aliases}, nil
}

// checkMemberships returns an error if a service cannot have these networks. The transaction
// then depends on the networks, so that no other one removes them. before are the networks
// that the service has now.
func checkMemberships(tx *store.Tx, service string, all, before []*modelv1.NetworkMembership) error {
	var f faults.List
	servicespec.ValidateNetworkCount(&f, len(all))
	for i, m := range all {
		x := id.Of(m.GetNetwork())
		n := tx.Network(x)
		f.Check(n != nil, "network %x does not exist", m.GetNetwork())
		f.Check(!n.GetRemoving() || connectedTo(before, x), "network %s is being removed", n.GetSpec().GetName())
		f.Check(!connectedTo(all[:i], x), "network %s: it is listed twice", n.GetSpec().GetName())
		servicespec.ValidateAliases(&f, n.GetSpec().GetName(), m.GetAliases())
		if n != nil {
			tx.Expect(store.KindNetwork, x.Bytes(), tx.Base().Version(store.KindNetwork, x.Bytes()))
		}
	}
	return f.Err("service " + service)
}

// connectedTo reports whether the memberships contain the network x.
func connectedTo(all []*modelv1.NetworkMembership, x id.ID) bool {
	return slices.ContainsFunc(all, func(m *modelv1.NetworkMembership) bool { return bytes.Equal(m.GetNetwork(), x[:]) })
}

// claimNetworks makes the claims of a service equal to the networks of the revisions that it
// may run. While such a claim exists, the leader does not delete the network.
func claimNetworks(tx *store.Tx, svc *modelv1.Service) error {
	x := id.Of(svc.GetId())
	var used []id.ID
	for _, number := range lookup.UsedRevisions(tx.Snapshot, svc) {
		for _, m := range tx.Revision(x, number).GetTemplate().GetNetworks() {
			used = append(used, id.Of(m.GetNetwork()))
		}
	}
	return claimUsed(tx, store.KindNetwork, x, used)
}

// networkIDs returns the ids of the networks in a filter. It returns an error for an unknown
// one, because an empty list would hide the mistake.
func networkIDs(snap *store.Snapshot, f *controlv1.Filter) (out []id.ID, err error) {
	for _, ref := range f.GetNetworks() {
		n, err := network(snap, ref)
		if err != nil {
			return nil, err
		}
		out = append(out, id.Of(n.GetId()))
	}
	return out, nil
}

// usesOneOf reports whether networks is empty or the service holds the claim on one of them.
func usesOneOf(snap *store.Snapshot, service id.ID, networks []id.ID) bool {
	return len(networks) == 0 || slices.ContainsFunc(networks, func(x id.ID) bool {
		return snap.Claim(store.InUse(store.KindNetwork), store.InUseKey(x, service)) != nil
	})
}

// hasAddressIn reports whether networks is empty or the task has an address in one of them.
func hasAddressIn(t *store.Task, networks []id.ID) bool {
	return len(networks) == 0 || !t.Terminal() && slices.ContainsFunc(t.Attachments, func(a store.Attachment) bool {
		return slices.Contains(networks, a.Network)
	})
}

// tasksIn iterates over the tasks that have an address in a network.
func tasksIn(snap *store.Snapshot, network id.ID) iter.Seq[*store.Task] {
	return func(yield func(*store.Task) bool) {
		for h := range snap.AddressHolders(network) {
			if t := snap.Task(h.Owner); t != nil && h.ReleasedAt == 0 && !yield(t) {
				return
			}
		}
	}
}

// networkSummaries returns the networks to which a service and its template refer.
func networkSummaries(snap *store.Snapshot, svc *modelv1.Service, tpl *modelv1.TaskTemplate) (out []*controlv1.NetworkSummary) {
	add := func(x []byte) {
		n := snap.Network(id.Of(x))
		if n != nil && !slices.ContainsFunc(out, func(s *controlv1.NetworkSummary) bool { return bytes.Equal(s.GetId(), x) }) {
			out = append(out, &controlv1.NetworkSummary{Id: x, Name: n.GetSpec().GetName(), Subnets: n.GetSubnets(), Ipv6: n.GetSpec().GetIpv6()})
		}
	}
	for _, m := range tpl.GetNetworks() {
		add(m.GetNetwork())
	}
	for _, a := range svc.GetVirtualAddresses() {
		add(a.GetNetwork())
	}
	return out
}
