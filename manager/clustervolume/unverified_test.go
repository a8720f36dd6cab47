package clustervolume

import (
	"testing"

	"github.com/skep-project/skep/internal/featurelevel"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestAfterARestoreOnlyAnOldAgentWithoutStorageNeedNotReportTheHistory(t *testing.T) {
	t.Parallel()
	s := newSwarm(t)
	s.restore()
	snap := s.Snapshot()
	const old = featurelevel.Floor - 1
	for _, tt := range []struct {
		d    *modelv1.NodeDescription
		want bool
	}{
		{&modelv1.NodeDescription{FeatureLevel: old}, true},
		{&modelv1.NodeDescription{FeatureLevel: old, CsiNodes: []*modelv1.CSINode{{Driver: "disks"}}}, false},
		{&modelv1.NodeDescription{FeatureLevel: old, ClusterVolumes: []*modelv1.ClusterVolumeReport{{Mounted: true}}}, false},
		{&modelv1.NodeDescription{FeatureLevel: featurelevel.Floor}, false},
	} {
		n := &modelv1.Node{Description: tt.d, VolumesIndex: snap.Cluster().GetHistoryIndex()}
		if got := hasReported(snap, n); got != tt.want {
			t.Errorf("description %v: got %v, want %v", tt.d, got, tt.want)
		}
	}
}
