package dispatch

import (
	"bytes"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/volumespec"
	"github.com/skep-project/skep/manager/store"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// Limits for the answer of a node plugin. With more, the plugin has a fault and no node id: a shortened one could name
// another host.
const (
	maxDriverNodeID = 256
	maxSegments     = 16
)

// maxVolumeFault limits the fault of one volume in a description, in bytes. The rest is cut.
const maxVolumeFault = 512

// assignedClusterVolumes returns the ids of the cluster volumes of a task by name. It leaves out deleted ones.
func assignedClusterVolumes(snap *store.Snapshot, t *store.Task) map[string][]byte {
	if len(t.ClusterVolumes) == 0 {
		return nil
	}
	out := make(map[string][]byte, len(t.ClusterVolumes))
	for _, x := range t.ClusterVolumes {
		if v := snap.ClusterVolume(x); v != nil {
			out[v.GetSpec().GetName()] = v.GetId()
		}
	}
	return out
}

// concernsAttachments reports whether c changes a cluster volume that the node has or had.
func (w *assignedWork) concernsAttachments(snap *store.Snapshot, c store.Change) bool {
	if c.Kind != store.KindClusterVolume {
		return false
	}
	return volumespec.AttachmentTo(snap.ClusterVolume(c.ID()), w.node[:]) != nil ||
		slices.ContainsFunc(w.attachments, func(a *dispatchv1.AssignedAttachment) bool { return bytes.Equal(a.GetVolume(), c.Key) })
}

// putAttachments adds the volume attachments of the node, if they differ from those that were sent.
func (w *assignedWork) putAttachments(snap *store.Snapshot, a *dispatchv1.Assignments) {
	all := &dispatchv1.AssignedAttachments{}
	for v := range snap.ClusterVolumesByNode(w.node) {
		all.Attachments = append(all.Attachments, assignedAttachment(snap, v, volumespec.AttachmentTo(v, w.node[:])))
	}
	if !proto.Equal(all, &dispatchv1.AssignedAttachments{Attachments: w.attachments}) {
		a.VolumeAttachments, w.attachments = all, all.GetAttachments()
	}
}

func assignedAttachment(snap *store.Snapshot, v *modelv1.ClusterVolume, a *modelv1.VolumeAttachment) *dispatchv1.AssignedAttachment {
	spec := v.GetSpec()
	out := &dispatchv1.AssignedAttachment{
		Id: a.GetId(), State: a.GetState(), Context: a.GetContext(), Volume: v.GetId(), Name: spec.GetName(), Driver: spec.GetDriver(),
		Access: spec.GetAccess(), Info: proto.CloneOf(v.GetInfo()), Unverified: v.GetUnverified(),
	}
	if out.GetInfo() != nil {
		out.Info.Topology = nil // it can be large, and only the scheduler reads it
	}
	// The leader repeats the attach after a restore. The agent would end a mount under ATTACHING, and its containers.
	if a.GetState() == volumespec.Attaching && a.GetUsed() > 0 {
		out.State, out.Unverified = volumespec.Attached, true
	}
	if a.GetState() == volumespec.Attached {
		out.Secrets = map[string][]byte{}
		for _, s := range spec.GetSecrets() {
			secret, _ := id.FromBytes(s.GetSecret()) // the store accepts only secrets that exist
			out.Secrets[s.GetKey()] = snap.File(secret).GetData()
		}
	}
	return out
}

// sanitizeClusterVolumes copies the node plugins and cluster volumes of d to out. It drops invalid and repeated ones, and those
// above the limits.
func sanitizeClusterVolumes(out, d *modelv1.NodeDescription) {
	for _, p := range d.GetCsiNodes()[:min(volumespec.MaxDrivers, len(d.GetCsiNodes()))] {
		if volumespec.ValidateCSIDriver(p.GetDriver()) == nil && volumespec.NodePlugin(out, p.GetDriver()) == nil {
			out.CsiNodes = append(out.CsiNodes, sanitizeNodePlugin(p))
		}
	}
	for _, r := range d.GetClusterVolumes()[:min(volumespec.MaxNodeAttachments, len(d.GetClusterVolumes()))] {
		if len(r.GetVolume()) == id.Size && volumespec.NodeReport(out, r.GetVolume()) == nil {
			out.ClusterVolumes = append(out.ClusterVolumes, sanitizeVolumeReport(r))
		}
	}
}

func sanitizeNodePlugin(p *modelv1.CSINode) *modelv1.CSINode {
	isLine := func(text string, limit int) bool { return len(text) <= limit && rpc.OneLine(text, limit) == text }
	valid := isLine(p.GetNodeId(), maxDriverNodeID) && len(p.GetTopology()) <= maxSegments
	for key, value := range p.GetTopology() {
		valid = valid && isLine(key, maxName) && isLine(value, maxName)
	}
	if !valid {
		return &modelv1.CSINode{Driver: p.GetDriver(), Fault: "NodeGetInfo: the node id or the topology is too long or not printable"}
	}
	return &modelv1.CSINode{
		Driver: p.GetDriver(), NodeId: p.GetNodeId(), Topology: p.GetTopology(), MaxVolumes: max(0, p.GetMaxVolumes()),
		Fault: rpc.OneLine(p.GetFault(), maxReason),
	}
}

// sanitizeVolumeReport keeps a mount also if its attachment is invalid.
func sanitizeVolumeReport(r *modelv1.ClusterVolumeReport) *modelv1.ClusterVolumeReport {
	out := &modelv1.ClusterVolumeReport{
		Volume: r.GetVolume(), Mounted: r.GetMounted(), Fault: rpc.OneLine(r.GetFault(), maxVolumeFault), ExpandedBytes: max(0, r.GetExpandedBytes()),
	}
	if len(r.GetAttachment()) == id.Size && modelv1.VolumeAttachmentState_name[int32(r.GetState())] != "" {
		out.Attachment, out.State = r.GetAttachment(), r.GetState()
	}
	return out
}
