package schedule

import (
	"testing"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/volumespec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestANodeGetsNoMoreThanMaxNodeAttachments(t *testing.T) {
	t.Parallel()
	node := Node{ID: id.New(), State: modelv1.NodeState_NODE_STATE_READY}
	present, first, second := ClusterVolume{ID: id.New(), Driver: "a"}, ClusterVolume{ID: id.New(), Driver: "a"}, ClusterVolume{ID: id.New(), Driver: "a"}
	storage := NodeStorage{Plugins: map[string]*modelv1.CSINode{"a": {MaxVolumes: 3}}, Volumes: map[id.ID]string{present.ID: "a"}}
	for len(storage.Volumes) < volumespec.MaxNodeAttachments-1 {
		storage.Volumes[id.New()] = "b"
	}
	for want, volumes := range map[string][]ClusterVolume{"": {present, first}, "would exceed the limit of 256 for cluster volumes": {first, second}} {
		g := Group{Storage: Storage{Volumes: volumes, Nodes: map[id.ID]NodeStorage{node.ID: storage}}}
		if got := g.Refusal(&node); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
