package csi

import (
	"maps"
	"slices"
	"strings"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/volumespec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// Changed receives a value when the result of Describe may have changed.
func (m *Manager) Changed() <-chan struct{} { return m.reported }

// Describe adds the plugins and volumes to the node's description. Above the limits, it first omits plugins that are not ready
// and volumes that are not mounted.
func (m *Manager) Describe(d *modelv1.NodeDescription) {
	m.mu.Lock()
	defer m.mu.Unlock()
	var plugins []*modelv1.CSINode
	for _, driver := range slices.Sorted(maps.Keys(m.plugins)) {
		p := m.plugins[driver]
		plugins = append(plugins, &modelv1.CSINode{Driver: driver, NodeId: p.info.NodeID, Topology: p.info.Topology, MaxVolumes: p.info.MaxVolumes, Fault: p.fault})
	}
	var volumes []*modelv1.ClusterVolumeReport
	for _, x := range slices.SortedFunc(maps.Keys(m.volumes), id.Compare) {
		if v := m.volumes[x]; v.assigned != nil || v.record != nil {
			volumes = append(volumes, v.report())
		}
	}
	d.CsiNodes = limited(plugins, volumespec.MaxDrivers, func(p *modelv1.CSINode) bool { return p.GetFault() == "" })
	d.ClusterVolumes = limited(volumes, volumespec.MaxNodeAttachments, (*modelv1.ClusterVolumeReport).GetMounted)
}

func (v *volume) report() *modelv1.ClusterVolumeReport {
	r := &modelv1.ClusterVolumeReport{
		Volume: v.id.Bytes(), Attachment: v.assigned.GetId(), State: v.attachment().GetState(),
		Fault: strings.ToValidUTF8(v.fault(), ""), ExpandedBytes: v.expanded,
	}
	if v.record != nil {
		r.Attachment, r.Mounted = v.record.Attachment.Bytes(), true
	}
	return r
}

// limited returns at most limit elements of list, in their order. It omits important ones last.
func limited[T any](list []T, limit int, important func(T) bool) []T {
	for i := len(list) - 1; i >= 0 && len(list) > limit; i-- {
		if !important(list[i]) {
			list = slices.Delete(list, i, i+1)
		}
	}
	return list[:min(limit, len(list))]
}
