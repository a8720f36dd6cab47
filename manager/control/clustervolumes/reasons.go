package clustervolumes

import (
	"cmp"
	"slices"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/volumespec"
	"github.com/skep-project/skep/manager/clustervolume"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// Reasons finds the faults of volumes for which tasks wait on their nodes. It examines each volume once.
type Reasons struct {
	snap  *store.Snapshot
	known map[*modelv1.ClusterVolume][]Obstacle
}

// NewReasons returns the reasons in one snapshot.
func NewReasons(snap *store.Snapshot) Reasons {
	return Reasons{snap, make(map[*modelv1.ClusterVolume][]Obstacle)}
}

// AddTo gives each waiting task without a reason the fault of its volume, with the next step.
func (r Reasons) AddTo(tasks ...*controlv1.TaskView) {
	for _, view := range tasks {
		t := view.GetTask()
		if !volumespec.MayAwaitMount(t) {
			continue
		}
		for _, x := range t.GetClusterVolumes() {
			v := r.snap.ClusterVolume(id.Of(x))
			if _, ok := r.known[v]; !ok && v != nil {
				r.known[v] = Obstacles(r.snap, v)
			}
			t.Reason = cmp.Or(t.GetReason(), reasonOn(id.Of(t.GetNode()), v, r.known[v]))
		}
	}
}

// reasonOn words the first fault that keeps a volume from a node, or returns "".
func reasonOn(node id.ID, v *modelv1.ClusterVolume, obstacles []Obstacle) string {
	for _, o := range obstacles {
		concernsNode := volumespec.IsSingle(v) || slices.Contains(o.Nodes, node)
		if o.IsFault() && o.Action != clustervolume.Expand && concernsNode {
			return rpc.OneLine("volume "+v.GetSpec().GetName()+" "+o.Text, display.MaxText) + "; next: " + o.Next
		}
	}
	return ""
}
