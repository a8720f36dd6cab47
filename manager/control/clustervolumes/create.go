package clustervolumes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/volumespec"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/control/request"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// MaxVolumes limits the cluster volumes of a swarm. One more is refused.
const MaxVolumes = 1000

// CreateClusterVolume stores a cluster volume. It changes nothing if one with the same settings exists.
func (s *Server) CreateClusterVolume(ctx context.Context, msg *controlv1.CreateClusterVolumeRequest) (*controlv1.CreateClusterVolumeResponse, error) {
	check := func(*store.Snapshot) (id.ID, error) {
		return id.New(), volumespec.ValidateCluster(msg.GetSpec())
	}
	_, err := request.Change(ctx, s.cfg.DB, msg, check, func(tx *store.Tx, x id.ID) error { return s.create(tx, x, proto.CloneOf(msg.GetSpec())) })
	if err != nil {
		return nil, err
	}
	view, err := s.view(msg.GetSpec().GetName())
	if err != nil {
		return nil, err
	}
	return &controlv1.CreateClusterVolumeResponse{Volume: view, Warnings: failoverWarnings(msg.GetSpec())}, nil
}

func (s *Server) create(tx *store.Tx, x id.ID, spec *modelv1.ClusterVolumeSpec) error {
	spec.Access = cmp.Or(spec.GetAccess(), &modelv1.VolumeAccess{})
	spec.Access.Scope = cmp.Or(spec.GetAccess().GetScope(), modelv1.VolumeAccess_SCOPE_SINGLE)
	if err := s.resolveSecrets(tx, spec); err != nil {
		return fmt.Errorf("create volume %s: %w", spec.GetName(), err)
	}
	if old := tx.ClusterVolumeByName(spec.GetName()); old != nil {
		return checkSame(old, spec)
	}
	for _, check := range []func(*store.Snapshot, *modelv1.ClusterVolumeSpec) error{checkName, checkDriver, checkHandle, checkRoom} {
		if err := check(tx.Snapshot, spec); err != nil {
			return fmt.Errorf("create volume %s: %w", spec.GetName(), err)
		}
	}
	return errors.Join(serialize(tx, spec.GetName()), tx.PutClusterVolume(&modelv1.ClusterVolume{Id: x.Bytes(), Spec: spec}))
}

func checkSame(old *modelv1.ClusterVolume, spec *modelv1.ClusterVolumeSpec) error {
	switch name := spec.GetName(); {
	case old.GetRemoving():
		return refuseRemoving("create", name)
	case !proto.Equal(old.GetSpec(), spec):
		return rpc.Refuse(rpc.Errorf(errdefs.ErrAlreadyExists, "volume %s already exists, with other settings", name), "choose another name, or compare them: ctl volume inspect "+name)
	}
	return nil
}

func refuseRemoving(operation, name string) error {
	return refuse("see the progress: "+inspectCommand(name), "%s volume %s: it is being removed", operation, name)
}

// checkName keeps the names of cluster volumes apart from those that the managers know of volumes on nodes.
func checkName(snap *store.Snapshot, spec *modelv1.ClusterVolumeSpec) error {
	const hint = "choose another name"
	if pin := snap.VolumeByName(spec.GetName()); pin != nil {
		return rpc.Refuse(rpc.Errorf(errdefs.ErrAlreadyExists, "a volume with this name is pinned to node %s", display.NodeNameOf(snap, id.Of(pin.GetNode()))), hint)
	}
	for u := range allUses(snap, featurelevel.IsVolume) {
		if u.volume == spec.GetName() {
			return rpc.Refuse(rpc.Errorf(errdefs.ErrAlreadyExists, "service %s mounts a volume of its node with this name", u.service.GetSpec().GetName()), hint)
		}
	}
	return nil
}

// checkDriver refuses a driver that lacks the service for one of its roles.
func checkDriver(snap *store.Snapshot, spec *modelv1.ClusterVolumeSpec) error {
	driver, controllers := spec.GetDriver(), controllerRole.services(snap)
	if controllers[driver] == nil {
		hint := "start it first: " + controllerRole.createCommand(driver)
		if len(controllers) > 0 {
			hint = "use " + strings.Join(slices.Sorted(maps.Keys(controllers)), " or ") + ", or " + hint
		}
		return refuse(hint, "no service runs the controller of driver %s", driver)
	}
	if nodeRole.services(snap)[driver] == nil {
		return refuse("correct the --csi-node of its service, or start it: "+nodeRole.createCommand(driver), "no service runs the node plugin of driver %s", driver)
	}
	return nil
}

// checkHandle refuses a second record for the same data: each would have its own attachment, and could delete the data.
func checkHandle(snap *store.Snapshot, spec *modelv1.ClusterVolumeSpec) error {
	if spec.GetHandle() == "" {
		return nil
	}
	for v := range snap.ClusterVolumes() {
		if name := v.GetSpec().GetName(); v.GetSpec().GetDriver() == spec.GetDriver() && cmp.Or(v.GetInfo().GetHandle(), v.GetSpec().GetHandle()) == spec.GetHandle() {
			return rpc.Refuse(rpc.Errorf(errdefs.ErrAlreadyExists, "volume %s already has this handle", name), "use that volume, or release the handle: ctl volume rm --keep-data "+name)
		}
	}
	return nil
}

func checkRoom(snap *store.Snapshot, _ *modelv1.ClusterVolumeSpec) error {
	if len(slices.Collect(snap.ClusterVolumes())) < MaxVolumes {
		return nil
	}
	return rpc.Refuse(rpc.Errorf(errdefs.ErrResourceExhausted, "the swarm has %d cluster volumes, which is the limit", MaxVolumes), `remove one; "ctl volume ls --cluster" lists them`)
}

func failoverWarnings(spec *modelv1.ClusterVolumeSpec) []string {
	if !spec.GetFailover() || volumespec.DetachCutsOff(spec.GetDriver()) {
		return nil
	}
	return []string{fmt.Sprintf("volume %[1]s: a detach by driver %[2]s is not known to cut off the old host, whose late writes could damage the data after a failover; "+
		"to wait for an operator instead: ctl volume update --failover=false %[1]s", spec.GetName(), spec.GetDriver())}
}
