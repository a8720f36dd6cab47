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

// A Result is the answer to a call that has succeeded.
type Result struct {
	// Handle and Topology are those of Create. An empty handle means that the driver has no such volume and creates none.
	Handle   string
	Topology []*modelv1.Topology
	// Context is that of the volume after Create, and that of the attachment after Publish.
	Context map[string]string
	// CapacityBytes is that of Create and Expand. 0: unknown.
	CapacityBytes int64
	// NodeExpansion means that a node must grow the file system after Expand.
	NodeExpansion bool
}

// Record stores the result of a call. It ignores a result that the record has overtaken, or contains already.
func Record(tx *store.Tx, c Call, r Result) error {
	old := tx.ClusterVolume(id.Of(c.Volume.GetId()))
	if old == nil {
		return nil
	}
	neverCreated := c.Action == Create && r.Handle == "" && old.GetInfo() == nil
	if old.GetRemoving() && (c.Action == Delete || neverCreated) {
		return tx.Delete(store.KindClusterVolume, old.GetId())
	}
	v := proto.CloneOf(old)
	if r.addTo(v, c); proto.Equal(v, old) {
		return nil
	}
	return tx.PutClusterVolume(v)
}

func (r Result) addTo(v *modelv1.ClusterVolume, c Call) {
	spec := c.Volume.GetSpec()
	required := spec.GetRequiredBytes()
	at := slices.IndexFunc(v.GetAttachments(), func(a *modelv1.VolumeAttachment) bool {
		return bytes.Equal(a.GetId(), c.Attachment.GetId()) && a.GetState() == c.Attachment.GetState()
	})
	switch info := v.GetInfo(); {
	case c.Action == Create && info == nil && r.Handle != "":
		v.Info = &modelv1.ClusterVolumeInfo{Handle: r.Handle, Context: r.Context, CapacityBytes: r.CapacityBytes, Topology: r.Topology, FulfilledBytes: required}
	case c.Action == Adopt && info == nil && !v.GetRemoving():
		v.Info = &modelv1.ClusterVolumeInfo{Handle: spec.GetHandle(), Context: spec.GetOptions(), Topology: spec.GetRequiredTopology(), FulfilledBytes: required}
	case c.Action == Publish && at >= 0:
		v.Attachments[at].State, v.Attachments[at].Context = volumespec.Attached, r.Context // apply sets used
	case c.Action == Unpublish && at >= 0:
		v.Attachments = slices.Delete(v.Attachments, at, at+1)
	case c.Action == UnpublishAll && v.GetUnverified():
		v.Attachments, v.Unverified, v.SilentHostsOff = nil, false, false
	case c.Action == Expand && required > info.GetFulfilledBytes():
		info.FulfilledBytes, info.CapacityBytes = required, max(r.CapacityBytes, required)
		info.NodeExpansion = info.GetNodeExpansion() || r.NodeExpansion
	}
}

// RecordFault stores the text about a call that fails or hangs, or clears it with "". It writes only a change.
func RecordFault(tx *store.Tx, volume id.ID, fault string) error {
	v := tx.ClusterVolume(volume)
	if v == nil || v.GetFault() == fault {
		return nil
	}
	v = proto.CloneOf(v)
	v.Fault = fault
	return tx.PutClusterVolume(v)
}
