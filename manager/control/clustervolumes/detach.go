package clustervolumes

import (
	"context"
	"slices"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/volumespec"
	"github.com/skep-project/skep/manager/clustervolume"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/control/lookup"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// maxHostsOff limits the hosts in a request. One with more is refused.
const maxHostsOff = 10_000

// DetachClusterVolume records that the lost hosts of a volume are switched off. With force, it also ends the attachments
// that wait only for the driver.
func (s *Server) DetachClusterVolume(ctx context.Context, msg *controlv1.DetachClusterVolumeRequest) (resp *controlv1.DetachClusterVolumeResponse, err error) {
	if n := len(msg.GetHostsOff()); n > maxHostsOff {
		return nil, rpc.Errorf(errdefs.ErrInvalidArgument, "detach volume: %d hosts, at most %d", n, maxHostsOff)
	}
	if msg.GetDryRun() {
		snap := s.cfg.DB.Snapshot()
		v, err := Find(snap, msg.GetRef())
		if err != nil {
			return nil, err
		}
		return detach(snap, proto.CloneOf(v), msg)
	}
	resp = &controlv1.DetachClusterVolumeResponse{}
	err = s.change(ctx, msg, func(tx *store.Tx, v *modelv1.ClusterVolume) (err error) {
		if resp, err = detach(tx.Snapshot, v, msg); err != nil || proto.Equal(v, tx.ClusterVolume(id.Of(v.GetId()))) {
			return err
		}
		return tx.PutClusterVolume(v)
	})
	return resp, err
}

// detach changes v, which the caller must own.
func detach(snap *store.Snapshot, v *modelv1.ClusterVolume, msg *controlv1.DetachClusterVolumeRequest) (*controlv1.DetachClusterVolumeResponse, error) {
	resp, name := &controlv1.DetachClusterVolumeResponse{}, v.GetSpec().GetName()
	for _, node := range awaitedHosts(snap, v) {
		host := display.NodeNameOf(snap, node)
		switch confirmed := slices.Contains(msg.GetHostsOff(), host) || slices.Contains(msg.GetHostsOff(), node.String()); {
		case lookup.IsReady(snap.Node(node)):
			return nil, refuse("try again when it has reported or is down", "detach volume %s: node %s is in contact, and has not reported since the restore", name, host)
		case !confirmed && !msg.GetDryRun():
			return nil, refuse(detachStep(snap, name, node), "detach volume %s: node %s can still write to it", name, host)
		}
		resp.Hosts, v.SilentHostsOff = append(resp.Hosts, host), v.GetUnverified()
		if a := volumespec.AttachmentTo(v, node.Bytes()); a != nil {
			a.HostOff, a.State = true, volumespec.Detaching
		}
	}
	if msg.GetForce() {
		for _, host := range dropUnconfirmed(snap, v) {
			resp.Warnings = append(resp.Warnings, "volume "+name+": the driver has not confirmed the detach, so it can still be attached to "+host)
		}
	}
	if len(resp.GetHosts()) == 0 && len(resp.GetWarnings()) == 0 {
		return resp, checkNotHeld(snap, v)
	}
	return resp, nil
}

// awaitedHosts returns the nodes whose silence holds a volume.
func awaitedHosts(snap *store.Snapshot, v *modelv1.ClusterVolume) (nodes []id.ID) {
	for _, w := range clustervolume.Waits(snap, v) {
		if nodes = append(nodes, w.Silent...); w.Cause == clustervolume.LostNode || w.Cause == clustervolume.Failover {
			nodes = append(nodes, w.Node)
		}
	}
	return nodes
}

// dropUnconfirmed takes the place of each ControllerUnpublishVolume that is due, and returns the host of each.
func dropUnconfirmed(snap *store.Snapshot, v *modelv1.ClusterVolume) (hosts []string) {
	for _, w := range clustervolume.Waits(snap, v) {
		switch {
		case w.Action == clustervolume.UnpublishAll:
			v.Attachments, v.Unverified, v.SilentHostsOff = nil, false, false
			hosts = append(hosts, "any host")
		case w.Action == clustervolume.Unpublish && !hasMount(snap.Node(w.Node), v):
			v.Attachments = slices.DeleteFunc(v.Attachments, func(a *modelv1.VolumeAttachment) bool { return id.Of(a.GetNode()) == w.Node })
			hosts = append(hosts, display.NodeNameOf(snap, w.Node))
		default:
			continue
		}
		v.Fault = ""
	}
	return hosts
}

// hasMount reports whether a node that is not lost reports a mount of the volume.
func hasMount(n *modelv1.Node, v *modelv1.ClusterVolume) bool {
	return !clustervolume.IsLost(n) && volumespec.NodeReport(n.GetDescription(), v.GetId()).GetMounted()
}

// checkNotHeld returns the refusal of a request that changes nothing. It is nil if the volume is free or on its way there.
func checkNotHeld(snap *store.Snapshot, v *modelv1.ClusterVolume) error {
	name := v.GetSpec().GetName()
	for n := range snap.Nodes() {
		a := volumespec.AttachmentTo(v, n.GetId())
		if held := a != nil && a.GetState() != volumespec.Detaching && !clustervolume.IsLost(n); !held && !hasMount(n, v) {
			continue
		}
		hint := `if its host has just failed, try again when "ctl node ls" shows it as Down`
		if lookup.IsReady(n) {
			hint += "; otherwise, " + freeingStep(snap, name, keepers(snap, v, a))
		}
		return refuse(hint, "detach volume %s: node %s has it, and is not down", name, display.NodeName(n))
	}
	for _, o := range Obstacles(snap, v) {
		if o.Action == clustervolume.Unpublish && o.IsFault() {
			return refuse(o.Next+"; "+o.Otherwise, "volume %s %s", name, o.Text)
		}
	}
	return nil
}

// CheckNodeRemoval returns an error while a node has an attachment, or can have one since a restore. ref names the node in the error.
func CheckNodeRemoval(snap *store.Snapshot, n *modelv1.Node, ref string) error {
	x := id.Of(n.GetId())
	for v := range snap.ClusterVolumes() {
		name, attached := v.GetSpec().GetName(), volumespec.AttachmentTo(v, n.GetId()) != nil
		if !attached && !v.GetUnverified() {
			continue
		}
		awaited, hint := slices.Contains(awaitedHosts(snap, v), x), "wait for the detach: "+inspectCommand(name)
		switch {
		case !lookup.IsDown(n):
			hint = "move its tasks first: ctl node update --availability drain " + ref + "; if it may be compromised: ctl node update --revoke " + ref
		case awaited:
			hint = detachStep(snap, name, x)
		}
		switch {
		case attached:
			return refuse(hint, "node %s cannot be removed: volume %s is attached to it", ref, name)
		case awaited:
			return refuse(hint, "node %s cannot be removed: it has not reported since the restore, and can have volume %s", ref, name)
		}
	}
	return nil
}
