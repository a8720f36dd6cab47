package clustervolume

import (
	"bytes"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/volumespec"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// An Action is the purpose of a call of a controller plugin.
type Action uint8

const (
	// Create calls CreateVolume. It also finds the handle of a volume that is removed before the driver has confirmed it.
	Create Action = iota + 1
	// Adopt calls ValidateVolumeCapabilities for the handle in the spec.
	Adopt
	// Publish calls ControllerPublishVolume.
	Publish
	// Unpublish calls ControllerUnpublishVolume.
	Unpublish
	// UnpublishAll calls ControllerUnpublishVolume for each node that can have an unverified volume.
	UnpublishAll
	// Expand calls ControllerExpandVolume.
	Expand
	// Delete calls DeleteVolume.
	Delete
)

// String returns the name of the action's method in CSI.
func (a Action) String() string {
	return [...]string{
		Create: "CreateVolume", Adopt: "ValidateVolumeCapabilities", Publish: "ControllerPublishVolume", Unpublish: "ControllerUnpublishVolume",
		UnpublishAll: "ControllerUnpublishVolume", Expand: "ControllerExpandVolume", Delete: "DeleteVolume",
	}[a]
}

// A Call is due at the controller plugin of a volume. It may be repeated until [Record] has stored its result.
type Call struct {
	Action Action
	// Volume is the record from which the call follows.
	Volume *modelv1.ClusterVolume
	// Attachment is set for Publish and Unpublish.
	Attachment *modelv1.VolumeAttachment
	// DriverNodeIDs is set for UnpublishAll.
	DriverNodeIDs []string
}

// A Step is the next work for a volume. At most one field is set.
type Step struct {
	// Put is the next version of the record.
	Put *modelv1.ClusterVolume
	// Drop deletes the record. An adoption that the driver has never confirmed gives no right to delete data.
	Drop bool
	// Calls do not depend on each other. They are listed even if no controller runs, see [Controllers].
	Calls []Call
}

// Writes reports whether the step changes the record, which [Advance] does.
func (s Step) Writes() bool { return s.Put != nil || s.Drop }

// Idle reports whether there is no work until the state changes.
func (s Step) Idle() bool { return !s.Writes() && len(s.Calls) == 0 }

// Next returns the next step for a volume of snap, and an idle one for nil. newID returns the ids of new attachments.
func Next(snap *store.Snapshot, v *modelv1.ClusterVolume, newID func() id.ID) Step {
	if v == nil {
		return Step{}
	}
	return read(snap, v).next(newID)
}

// Advance writes the next step of a volume, if that is a change of its record.
func Advance(tx *store.Tx, volume id.ID, newID func() id.ID) error {
	switch step := Next(tx.Snapshot, tx.ClusterVolume(volume), newID); {
	case step.Drop:
		return tx.Delete(store.KindClusterVolume, volume.Bytes())
	case step.Put != nil:
		return tx.PutClusterVolume(step.Put)
	}
	return nil
}

func (v *volume) next(newID func() id.ID) Step {
	if v.GetRemoving() && v.GetInfo() == nil && v.GetSpec().GetHandle() != "" {
		return Step{Drop: true}
	}
	next, calls := proto.CloneOf(v.ClusterVolume), v.calls()
	switch {
	case v.GetInfo() == nil:
	case v.GetUnverified():
		v.verify(next)
	default:
		v.endAttachments(next)
		v.dropSharedAttachment(next)
		v.beginAttachments(next, newID)
		v.settleSize(next.GetInfo())
	}
	if len(calls) == 0 {
		next.Fault = ""
	}
	if !proto.Equal(next, v.ClusterVolume) {
		return Step{Put: next}
	}
	return Step{Calls: calls}
}

func (v *volume) endAttachments(next *modelv1.ClusterVolume) {
	for _, a := range next.GetAttachments() {
		if len(v.keepers(a)) == 0 {
			a.State = volumespec.Detaching
		}
	}
}

// dropSharedAttachment ends an attachment without its call, if that would take the volume from another one. Two nodes have the
// same id in the driver when a host has joined again or was cloned, or when a worker reports a false one.
func (v *volume) dropSharedAttachment(next *modelv1.ClusterVolume) {
	for i, a := range v.GetAttachments() {
		shares := func(other *modelv1.VolumeAttachment) bool {
			return other != a && other.GetDriverNodeId() == a.GetDriverNodeId()
		}
		if v.actionFor(a) == Unpublish && slices.ContainsFunc(v.GetAttachments(), shares) {
			next.Attachments = slices.Delete(next.Attachments, i, i+1)
			return
		}
	}
}

// isLeaving reports whether the driver is to detach the volume from a host. That call could undo a new attachment.
func (v *volume) isLeaving(driverNodeID string) bool {
	return slices.ContainsFunc(v.GetAttachments(), func(a *modelv1.VolumeAttachment) bool {
		return a.GetDriverNodeId() == driverNodeID && v.actionFor(a) == Unpublish
	})
}

func (v *volume) beginAttachments(next *modelv1.ClusterVolume, newID func() id.ID) {
	for _, node := range v.wanted {
		if volumespec.IsSingle(next) && len(next.GetAttachments()) > 0 {
			return
		}
		if name := v.plugin(v.snap.Node(node)).GetNodeId(); name != "" && volumespec.AttachmentTo(next, node[:]) == nil && !v.isLeaving(name) {
			next.Attachments = append(next.Attachments,
				&modelv1.VolumeAttachment{Id: newID().Bytes(), Node: node.Bytes(), DriverNodeId: name, State: volumespec.Attaching})
		}
	}
}

// settleSize records the parts of a growth that need no call. A driver can have given more than was required.
func (v *volume) settleSize(info *modelv1.ClusterVolumeInfo) {
	if required := v.GetSpec().GetRequiredBytes(); required <= info.GetCapacityBytes() {
		info.FulfilledBytes = max(info.GetFulfilledBytes(), required)
	}
	info.NodeExpansion = info.GetNodeExpansion() && !slices.ContainsFunc(v.GetAttachments(), func(a *modelv1.VolumeAttachment) bool {
		return v.reportOf(a).GetExpandedBytes() >= max(1, info.GetCapacityBytes())
	})
}

func (v *volume) calls() (calls []Call) {
	whole := func(action Action) []Call { return []Call{{Action: action, Volume: v.ClusterVolume}} }
	switch {
	case v.GetInfo() == nil && v.GetSpec().GetHandle() != "":
		return whole(Adopt)
	case v.GetInfo() == nil:
		return whole(Create)
	case v.GetUnverified() && v.survey().isUnmounted():
		return []Call{{Action: UnpublishAll, Volume: v.ClusterVolume, DriverNodeIDs: v.driverNodeIDs()}}
	case v.GetUnverified():
		return nil
	case v.GetRemoving() && len(v.GetAttachments()) == 0:
		return whole(Delete)
	}
	for _, a := range v.GetAttachments() {
		if action := v.actionFor(a); action != 0 {
			calls = append(calls, Call{Action: action, Volume: v.ClusterVolume, Attachment: a})
		}
	}
	if !v.GetRemoving() && v.GetSpec().GetRequiredBytes() > v.GetInfo().GetFulfilledBytes() {
		calls = append(calls, whole(Expand)...)
	}
	return calls
}

// actionFor returns the call that is due for an attachment, or 0.
func (v *volume) actionFor(a *modelv1.VolumeAttachment) Action {
	report := v.reportOf(a)
	confirmed := report.GetState() == a.GetState() && !report.GetMounted()
	switch a.GetState() {
	case volumespec.Attaching:
		// Only a restored attachment is ATTACHING and used. A mount under its own id is not stale.
		if confirmed || report != nil && a.GetUsed() > 0 {
			return Publish
		}
	case volumespec.Detaching:
		if confirmed || v.hasShutDown(a) || v.hasNoWriter(a) {
			return Unpublish
		}
	}
	return 0
}

// hasNoWriter reports whether an attachment may end without a report of its node. Snapshot.LeaseEnded is no proof of that: after
// a restore it also covers healthy nodes, which still have to unmount.
func (v *volume) hasNoWriter(a *modelv1.VolumeAttachment) bool {
	if a.GetUsed() == 0 && !v.mayHaveUnknownMount(a) || a.GetHostOff() {
		return true
	}
	return v.failsOver(a) && v.node(a).GetLeaseEnded() >= a.GetUsed() && !v.snap.Cluster().GetFormerLeases()
}

// mayHaveUnknownMount reports whether the node of a can have mounted the volume under an attachment that a restore has lost. For
// a single volume, the mark unverified has excluded that.
func (v *volume) mayHaveUnknownMount(a *modelv1.VolumeAttachment) bool {
	n := v.node(a)
	return !volumespec.IsSingle(v.ClusterVolume) && (!hasReported(v.snap, n) || v.report(n).GetMounted())
}

// report returns the report of a node about the volume in this history, or nil.
func (v *volume) report(n *modelv1.Node) *modelv1.ClusterVolumeReport {
	if !hasReported(v.snap, n) {
		return nil
	}
	return volumespec.NodeReport(n.GetDescription(), v.GetId())
}

// reportOf returns the report about an attachment, or nil if its node reports none or another one.
func (v *volume) reportOf(a *modelv1.VolumeAttachment) *modelv1.ClusterVolumeReport {
	if r := v.report(v.node(a)); bytes.Equal(r.GetAttachment(), a.GetId()) {
		return r
	}
	return nil
}
