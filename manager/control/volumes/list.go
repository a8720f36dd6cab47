package volumes

import (
	"bytes"
	"cmp"
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/volumespec"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/control/lookup"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	// volumeNodes is the number of nodes that a page of the list contains. The manager asks them at the
	// same time.
	volumeNodes = 64
	// volumeTimeout limits the wait for a node, and volumeSizeTimeout the wait for one that measures its
	// volumes. Nodes that need longer are missing in the list, with a warning.
	volumeTimeout     = 4 * time.Second
	volumeSizeTimeout = time.Minute
)

// ListVolumes returns the volumes of the nodes, which the manager asks.
func (s *Server) ListVolumes(ctx context.Context, msg *controlv1.ListVolumesRequest) (*controlv1.ListVolumesResponse, error) {
	f := msg.GetFilter()
	if err := lookup.CheckFilter("volumes", f, "names", "labels", "nodes"); err != nil {
		return nil, err
	}
	snap, resp := s.snapshot(), &controlv1.ListVolumesResponse{}
	if err := s.checkVolumes(); err != nil {
		return nil, err
	}
	var wanted []id.ID
	for _, ref := range f.GetNodes() {
		n, err := lookup.LiveNode(ctx, snap, s.cfg.Self, ref)
		if err != nil {
			return nil, err
		}
		wanted = append(wanted, id.Of(n.GetId()))
	}
	var nodes []*modelv1.Node
	for n := range snap.Nodes() {
		if bytes.Compare(n.GetId(), msg.GetPage().GetAfter()) <= 0 || len(wanted) > 0 && !slices.Contains(wanted, id.Of(n.GetId())) {
			continue
		}
		if len(nodes) == volumeNodes {
			resp.NextPage = nodes[len(nodes)-1].GetId()
			break
		}
		nodes = append(nodes, n)
	}
	views, silent := s.listOnNodes(ctx, snap, nodes, &dispatchv1.ListVolumesRequest{Sizes: msg.GetSizes()})
	if len(resp.GetNextPage()) == 0 && len(wanted) == 0 {
		views = append(views, volumesOfRemovedNodes(snap)...)
	}
	for _, v := range views {
		if lookup.NamePasses(f.GetNames(), v.GetVolume().GetName()) && lookup.LabelsPass(v.GetVolume().GetLabels(), f.GetLabels()) {
			resp.Volumes = append(resp.Volumes, v)
		}
	}
	addUsers(snap, resp.GetVolumes()...)
	addNamingServices(snap, resp.GetVolumes()...)
	addBackups(snap, resp.GetVolumes()...)
	addNotInUse(snap, resp.GetVolumes()...)
	resp.Warnings = inOrderOf(nodes, silent)
	return resp, nil
}

// volumesOf asks nodes for their volumes, and adds their users. It returns a warning for each node that has not answered.
func (s *Server) volumesOf(ctx context.Context, snap *store.Snapshot, nodes []*modelv1.Node, req *dispatchv1.ListVolumesRequest) (views []*controlv1.VolumeView, warnings []string) {
	views, silent := s.listOnNodes(ctx, snap, nodes, req)
	addUsers(snap, views...)
	return views, inOrderOf(nodes, silent)
}

// inOrderOf returns the errors of silent nodes in the order of nodes.
func inOrderOf(nodes []*modelv1.Node, silent map[id.ID]string) (warnings []string) {
	for _, n := range nodes {
		if text, found := silent[id.Of(n.GetId())]; found {
			warnings = append(warnings, text)
		}
	}
	return warnings
}

// listOnNodes returns the volumes of nodes, without their users. If a node does not answer, views has the node's pinned volumes
// from the state, and silent has the error.
func (s *Server) listOnNodes(ctx context.Context, snap *store.Snapshot, nodes []*modelv1.Node, req *dispatchv1.ListVolumesRequest) (views []*controlv1.VolumeView, silent map[id.ID]string) {
	limit := volumeTimeout
	if req.GetSizes() {
		limit = volumeSizeTimeout
	}
	ctx, stop := context.WithTimeout(ctx, limit)
	defer stop()
	answers, errs := make([]*dispatchv1.ListVolumesResponse, len(nodes)), make([]error, len(nodes))
	var asked sync.WaitGroup
	for i, n := range nodes {
		answers[i] = &dispatchv1.ListVolumesResponse{}
		// A node that has never reported a level has no volumes. A node below the floor can have some, so it must count as silent.
		if n.GetDescription().GetFeatureLevel() != 0 {
			asked.Go(func() {
				errs[i] = s.cfg.CallNode(ctx, id.Of(n.GetId()), dispatchv1.StreamKind_STREAM_KIND_LIST_VOLUMES, req, answers[i])
			})
		}
	}
	asked.Wait()
	silent = make(map[id.ID]string)
	for i, n := range nodes {
		if errs[i] != nil && !hasLeft(n) { // no service can use the volumes of a node that has left
			silent[id.Of(n.GetId())] = errs[i].Error()
		}
		views = append(views, nodeVolumes(snap, n, answers[i].GetVolumes(), errs[i], req.GetNames())...)
	}
	return views, silent
}

func hasLeft(n *modelv1.Node) bool {
	return lookup.IsDown(n) && n.GetStatus().GetFarewell() == modelv1.Farewell_FAREWELL_LEAVING
}

// nodeVolumes returns the volumes in a node's answer, and its pinned volumes that are not there. names are
// those that the node was asked for; empty means all.
func nodeVolumes(snap *store.Snapshot, n *modelv1.Node, answer []*modelv1.NodeVolume, failed error, names []string) (views []*controlv1.VolumeView) {
	listed := make(map[string]bool, len(answer)) // by id
	for _, v := range answer {
		v = sanitizeVolume(v)
		if pin := snap.VolumeByName(v.GetName()); pin != nil && !pin.GetUsed() && len(v.GetId()) == 0 && bytes.Equal(pin.GetNode(), n.GetId()) {
			v.Id = pin.GetId() // the first task of the pin writes it
		}
		listed[string(v.GetId())] = true
		views = append(views, volumeView(snap, n, v))
	}
	for v := range snap.VolumesByNode(id.Of(n.GetId())) {
		if listed[string(v.GetId())] || len(names) > 0 && !slices.Contains(names, v.GetName()) {
			continue
		}
		view := missingVolume(snap, n, v)
		if failed != nil {
			view.Fault = failed.Error()
		}
		views = append(views, view)
	}
	slices.SortFunc(views, func(a, b *controlv1.VolumeView) int {
		return strings.Compare(a.GetVolume().GetName(), b.GetVolume().GetName())
	})
	return views
}

// recordedVolume returns what the managers know of a pinned volume.
func recordedVolume(snap *store.Snapshot, v *modelv1.Volume) *controlv1.VolumeView {
	return &controlv1.VolumeView{
		Volume: &modelv1.NodeVolume{Name: v.GetName(), Id: v.GetId(), Labels: v.GetLabels(), CreatedAt: v.GetMeta().GetCreatedAt(), Origin: v.GetOrigin()},
		Node:   v.GetNode(), NodeName: volumeNode(snap, v), Pinned: true,
	}
}

// missingVolume returns a pinned volume that its node does not offer. n is nil if the node was removed.
func missingVolume(snap *store.Snapshot, n *modelv1.Node, v *modelv1.Volume) *controlv1.VolumeView {
	view := recordedVolume(snap, v)
	switch {
	case n == nil:
		view.Fault = "its node was removed from the swarm"
	case store.AwaitsRename(v):
		view.Fault = "node " + display.NodeName(n) + " has not finished its replacement"
	case v.GetUsed() && !v.GetRemoving():
		view.Fault = missingOn(n)
	}
	return view
}

// volumesOfRemovedNodes returns the pinned volumes whose nodes were removed because they may be
// compromised.
func volumesOfRemovedNodes(snap *store.Snapshot) (views []*controlv1.VolumeView) {
	for v := range snap.Volumes() {
		if snap.Node(id.Of(v.GetNode())) == nil {
			views = append(views, missingVolume(snap, nil, v))
		}
	}
	return views
}

// volumeView returns a volume that a node has.
func volumeView(snap *store.Snapshot, n *modelv1.Node, v *modelv1.NodeVolume) *controlv1.VolumeView {
	view := &controlv1.VolumeView{Volume: v, Node: n.GetId(), NodeName: display.NodeName(n)}
	pinned := snap.VolumeByName(v.GetName())
	view.Pinned = pinned != nil && bytes.Equal(pinned.GetId(), v.GetId()) && bytes.Equal(pinned.GetNode(), n.GetId())
	if view.Pinned && pinned.GetReplacement() != nil { // the node has the labels of the source
		v.Labels = pinned.GetLabels()
	}
	if view.Pinned { // version 0.3 does not write the origin beside the data
		v.Origin = cmp.Or(pinned.GetOrigin(), v.GetOrigin())
	}
	return view
}

// sanitizeVolume makes the texts in a node's answer printable, because it can be compromised.
func sanitizeVolume(v *modelv1.NodeVolume) *modelv1.NodeVolume {
	line := func(text string) string { return rpc.OneLine(text, display.MaxText) }
	lines := func(m map[string]string) map[string]string {
		out := make(map[string]string, len(m))
		for key, value := range m {
			out[line(key)] = line(value)
		}
		return out
	}
	var kept *modelv1.KeptCopy
	if k := v.GetKept(); k != nil {
		kept = &modelv1.KeptCopy{Service: line(k.GetService()), Slot: k.GetSlot(), Target: line(k.GetTarget()), Size: k.GetSize(), Since: k.GetSince(), Until: k.GetUntil()}
	}
	return &modelv1.NodeVolume{
		Name: line(v.GetName()), Id: v.GetId(), CreatedAt: v.GetCreatedAt(), Labels: lines(v.GetLabels()), Options: lines(v.GetOptions()),
		Path: line(v.GetPath()), Anonymous: v.GetAnonymous(), Size: v.GetSize(), Tasks: v.GetTasks(), Copy: v.GetCopy(), Unused: v.GetUnused(),
		Origin: volumespec.ValidOrigin(v.GetOrigin()), Kept: kept,
	}
}
