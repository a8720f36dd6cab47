package control

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/networkspec"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/control/lookup"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// These are the limits of networks.
const (
	maxNetworks = 10_000
)

// network returns the network to which ref refers. A network that is being removed has no name.
func network(snap *store.Snapshot, ref string) (*modelv1.Network, error) {
	if ref == "" {
		return nil, rpc.Errorf(errdefs.ErrInvalidArgument, "a network must be named")
	}
	if x, err := id.Parse(ref); err == nil {
		if n := snap.Network(x); n != nil {
			return n, nil
		}
	}
	if x, held := snap.Holder(store.ClaimNetworkName, ref); held {
		return snap.Network(x), nil
	}
	var f lookup.Matches[*modelv1.Network]
	similar := ""
	for n := range snap.Networks() {
		f.Add(n, id.Of(n.GetId()), ref)
		if name := n.GetSpec().GetName(); strings.EqualFold(name, ref) && !n.GetRemoving() {
			similar = name
		}
	}
	n, err := f.Single(snap, "network", ref)
	if !errdefs.IsNotFound(err) {
		return n, err
	}
	hint := ""
	switch {
	case similar != "":
		hint = "there is a network " + similar
	case strings.EqualFold(ref, clusterspec.HostNetwork):
		hint = "it has no settings: services with --network host use the addresses of their hosts"
	case isIsolatedNetwork(ref):
		hint = "the managers create it with the first service that uses it"
	case !snap.InScope(ref):
		hint = "an admin can share a network with a team: ctl team update --allow network=NETWORK TEAM"
	default:
		return nil, err
	}
	return nil, rpc.Refuse(rpc.Errorf(errdefs.ErrNotFound, "network %s not found", ref), hint)
}

// ListNetworks returns the networks that match the filter, by id.
func (s *Server) ListNetworks(_ context.Context, msg *controlv1.ListNetworksRequest) (*controlv1.ListNetworksResponse, error) {
	f := msg.GetFilter()
	if err := lookup.CheckFilter("networks", f, "ids", "names", "labels"); err != nil {
		return nil, err
	}
	snap, resp := s.snapshot(), &controlv1.ListNetworksResponse{}
	resp.Networks, resp.NextPage = listPage(msg.GetPage(), snap.Networks(), func(n *modelv1.Network) (*modelv1.Network, bool) {
		spec := n.GetSpec()
		return n, lookup.IDPasses(id.Of(n.GetId()), f.GetIds()) && lookup.NamePasses(f.GetNames(), spec.GetName()) && lookup.LabelsPass(spec.GetLabels(), f.GetLabels())
	})
	return resp, nil
}

// GetNetwork returns one network.
func (s *Server) GetNetwork(_ context.Context, msg *controlv1.GetNetworkRequest) (*controlv1.GetNetworkResponse, error) {
	n, err := network(s.snapshot(), msg.GetRef())
	return &controlv1.GetNetworkResponse{Network: n}, err
}

// RemoveNetwork marks a network for removal. The leader deletes it when no task or service
// has an address in it. The name is free at once.
func (s *Server) RemoveNetwork(ctx context.Context, msg *controlv1.RemoveNetworkRequest) (*controlv1.RemoveNetworkResponse, error) {
	find := func(snap *store.Snapshot) (id.ID, error) {
		if networkspec.IsReserved(msg.GetRef()) && !isIsolatedNetwork(msg.GetRef()) {
			return id.ID{}, rpc.Errorf(errdefs.ErrFailedPrecondition, "network %s cannot be removed", msg.GetRef())
		}
		return idOrError(network(snap, msg.GetRef()))
	}
	a, err := s.change(ctx, msg, find, func(tx *store.Tx, x id.ID) error {
		n := tx.Network(x)
		if n == nil || n.GetRemoving() {
			return nil // already removed
		}
		if name := n.GetSpec().GetName(); !tx.InScope(name) {
			return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "network %s is shared, and no team may remove it", name), "ask an admin of the swarm")
		}
		if err := refuseInUse(tx, n); err != nil {
			return err
		}
		n = proto.CloneOf(n)
		n.Removing = true
		return errors.Join(tx.PutNetwork(n), tx.Release(store.ClaimNetworkName, n.GetSpec().GetName(), x))
	})
	return &controlv1.RemoveNetworkResponse{Id: a.Object.Bytes()}, err
}

// refuseInUse returns an error that names the services that use n. It ignores services that
// are being removed, and releases the claims of services that no longer use n.
func refuseInUse(tx *store.Tx, n *modelv1.Network) error {
	x := id.Of(n.GetId())
	used, err := servicesUsing(tx, store.KindNetwork, x, func(t *modelv1.TaskTemplate) bool { return connectedTo(t.GetNetworks(), x) })
	if err != nil {
		return err
	}
	name := n.GetSpec().GetName()
	switch {
	case len(used.now) > 0:
		return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "network %s is in use by %s", name, display.ServiceNames(used.now)),
			fmt.Sprintf("disconnect the service with: ctl service update --network-rm %s %s", name, used.now[0]))
	case len(used.previously) > 0:
		return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "network %s is in use by the previous revision of %s, which a rollback restores", name, display.ServiceNames(used.previously)),
			"another update replaces that revision: ctl service update --force "+used.previously[0])
	case len(used.oldTasks) > 0:
		return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "network %s is in use by tasks of %s that have an older revision", name, display.ServiceNames(used.oldTasks)),
			"an update replaces them: ctl service update --force "+used.oldTasks[0])
	}
	return nil
}
