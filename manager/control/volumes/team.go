package volumes

import (
	"context"
	"slices"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/volumespec"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/control/lookup"
	"github.com/skep-project/skep/manager/control/teams"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// checkTeamRules returns an error if the caller may not create the volume of a mount, or its team may not have it. It tries a
// pin on the node self, because the node does not matter for the limits.
func checkTeamRules(snap *store.Snapshot, self id.ID, m *modelv1.Mount, labels map[string]string) error {
	m = proto.CloneOf(m)
	m.VolumeLabels = labels
	_, err := snap.Try(func(tx *store.Tx) error {
		if tx.TeamOf(m.GetSource()) != nil && volumespec.IsPinned(m) && tx.VolumeByName(m.GetSource()) == nil {
			if err := tx.PutVolume(&modelv1.Volume{Id: id.New().Bytes(), Name: m.GetSource(), Node: self.Bytes()}); err != nil {
				return err
			}
		}
		return teams.Admit(tx, "volume", m.GetSource(), m)
	})
	return err
}

// checkTeamNode returns an error if no task of its team could use a volume on the node.
func checkTeamNode(snap *store.Snapshot, volume string, n *modelv1.Node) error {
	if fault := teams.NodeFault(snap.TeamOf(volume), n); fault != "" {
		return rpc.Refuse(rpc.Errorf(errdefs.ErrPermissionDenied, "volume %s: node %s %s", volume, display.NodeName(n), fault),
			`choose another node; "ctl node ls" lists them`)
	}
	return nil
}

// defaultNode returns the node for a volume whose creator has named none: the called one, unless only others suit its team.
func defaultNode(snap *store.Snapshot, volume string, called *modelv1.Node) *modelv1.Node {
	if checkTeamNode(snap, volume, called) == nil {
		return called
	}
	if n := snap.Node(id.Of(snap.VolumeByName(volume).GetNode())); n != nil {
		return n
	}
	for n := range snap.Nodes() {
		if lookup.IsReady(n) && n.GetSpec().GetAvailability() == modelv1.Availability_AVAILABILITY_ACTIVE && checkTeamNode(snap, volume, n) == nil {
			return n
		}
	}
	return called
}

// NodeVolumes asks all nodes for their volumes, and does not add their users. silent has the errors of the nodes that have not answered, by node.
func (s *Server) NodeVolumes(ctx context.Context, snap *store.Snapshot) (found []*controlv1.VolumeView, silent map[id.ID]string) {
	if s.cfg.CallNode == nil {
		return nil, nil
	}
	return s.listOnNodes(ctx, snap, slices.Collect(snap.Nodes()), &dispatchv1.ListVolumesRequest{})
}
