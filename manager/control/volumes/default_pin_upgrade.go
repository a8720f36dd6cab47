package volumes

import (
	"context"
	"errors"
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/volumespec"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// decideOlderPins decides about the default pins of the mounts that were stored without a decision, and pins each volume where
// its task runs. It does not change a template, so no task restarts. A mount stays undecided while the node with its data does not
// answer, and its replica waits for that node meanwhile.
func (s *Server) decideOlderPins(ctx context.Context) (err error) {
	snap := s.snapshot()
	// A restored state can be older than a pin, so its slots prove nothing until all nodes have reported.
	if snap.FeatureLevel() < featurelevel.Seventh || s.cfg.CallNode == nil || slices.ContainsFunc(slices.Collect(snap.Nodes()), snap.AwaitsVolumes) {
		return nil
	}
	open := slices.DeleteFunc(slices.Collect(snap.Services()), func(svc *modelv1.Service) bool { return len(undecidedMounts(snap, svc)) == 0 })
	if len(open) == 0 {
		return nil
	}
	copies := s.copiesInUse(ctx, snap, open)
	for _, svc := range open {
		var pinned []*modelv1.Volume
		_, failed := s.cfg.DB.Update(ctx, nil, func(tx *store.Tx) (err error) {
			pinned, err = decideOlderPinsOf(tx, id.Of(svc.GetId()), copies)
			return err
		})
		if err = errors.Join(err, failed); failed == nil {
			s.markPinned(ctx, pinned)
		}
	}
	return err
}

// undecidedMounts returns the mounts of svc, which can be nil, that await the decision about their pin.
func undecidedMounts(snap *store.Snapshot, svc *modelv1.Service) (mounts []*modelv1.Mount) {
	if svc.GetRemoving() || svc.GetOneOff() != nil {
		return nil
	}
	for _, m := range storedSharer(snap, svc, svc.GetTarget()).template.GetContainer().GetMounts() {
		if _, decided := svc.GetDefaultPins()[m.GetSource()]; !decided && volumespec.MayPinByDefault(m) {
			mounts = append(mounts, m)
		}
	}
	return mounts
}

// copiesInUse returns the volumes of the nodes on which the undecided mounts of the services are in use.
func (s *Server) copiesInUse(ctx context.Context, snap *store.Snapshot, services []*modelv1.Service) []*controlv1.VolumeView {
	all, nodes := newSharing(snap), make(map[id.ID]*modelv1.Node)
	for _, svc := range services {
		for _, m := range undecidedMounts(snap, svc) {
			for _, u := range storedSharer(snap, svc, svc.GetTarget()).usesOf(snap, m) {
				for _, node := range all.nodesUsing(u.volume) {
					nodes[node] = snap.Node(node)
				}
			}
		}
	}
	copies, _ := s.listOnNodes(ctx, snap, slices.Collect(maps.Values(nodes)), &dispatchv1.ListVolumesRequest{})
	return copies
}

// decideOlderPinsOf decides for one service, and returns its new pins. copies is the result of copiesInUse.
func decideOlderPinsOf(tx *store.Tx, x id.ID, copies []*controlv1.VolumeView) ([]*modelv1.Volume, error) {
	svc, all := proto.CloneOf(tx.Service(x)), newSharing(tx.Snapshot)
	c := storedSharer(tx.Snapshot, svc, svc.GetTarget())
	var found []*controlv1.VolumeView
	for _, m := range undecidedMounts(tx.Snapshot, svc) {
		switch data, complete := all.dataInUse(c.usesOf(all.snap, m), copies); {
		case !all.pinsByDefault(c, m), all.keepsOwnCopy(c, m), slices.ContainsFunc(data, hasOptions):
			setDefaultPin(svc, m, false)
		case complete:
			setDefaultPin(svc, m, true)
			found = append(found, data...)
		}
	}
	if proto.Equal(svc, tx.Service(x)) {
		return nil, nil
	}
	pinned, err := pinToData(tx, found)
	return pinned, errors.Join(err, tx.PutService(svc))
}

func hasOptions(v *controlv1.VolumeView) bool { return len(v.GetVolume().GetOptions()) > 0 }

// keepsOwnCopy reports whether a volume of the mount m is pinned already, and the service does not follow that pin.
func (s *sharing) keepsOwnCopy(c *sharer, m *modelv1.Mount) bool {
	return slices.ContainsFunc(c.usesOf(s.snap, m), func(u use) bool {
		return s.snap.VolumeByName(u.volume) != nil && !needsPinned(s.snap, c.service, u.volume)
	})
}

// dataInUse returns the copies with which the volumes of uses are in use, unless they are pinned. complete is false if copies lacks one.
func (s *sharing) dataInUse(uses []use, copies []*controlv1.VolumeView) (data []*controlv1.VolumeView, complete bool) {
	for _, u := range uses {
		nodes := s.nodesUsing(u.volume)
		if len(nodes) == 0 || s.snap.VolumeByName(u.volume) != nil {
			continue
		}
		i := slices.IndexFunc(copies, func(v *controlv1.VolumeView) bool {
			return v.GetVolume().GetName() == u.volume && id.Of(v.GetNode()) == nodes[0]
		})
		if i < 0 {
			return data, false
		}
		data = append(data, copies[i])
	}
	return data, true
}
