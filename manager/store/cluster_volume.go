package store

import (
	"bytes"
	"cmp"
	"iter"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/volumespec"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func clusterVolumeOrders() []order[*modelv1.ClusterVolume] {
	return []order[*modelv1.ClusterVolume]{
		{less: func(a, b *modelv1.ClusterVolume) bool { return bytes.Compare(a.GetId(), b.GetId()) < 0 }},
		{less: func(a, b *modelv1.ClusterVolume) bool {
			return cmp.Or(cmp.Compare(a.GetSpec().GetName(), b.GetSpec().GetName()), bytes.Compare(a.GetId(), b.GetId())) < 0
		}},
	}
}

// ClusterVolume returns the cluster volume with the id.
func (s *Snapshot) ClusterVolume(x id.ID) *modelv1.ClusterVolume { return s.state.clusterVolume(x[:]) }

// ClusterVolumes walks all cluster volumes by id.
func (s *Snapshot) ClusterVolumes() iter.Seq[*modelv1.ClusterVolume] {
	return s.state.clusterVolumes.all()
}

// ClusterVolumeByName returns the cluster volume with the name.
func (s *Snapshot) ClusterVolumeByName(name string) *modelv1.ClusterVolume {
	from := &modelv1.ClusterVolume{Spec: &modelv1.ClusterVolumeSpec{Name: name}}
	for v := range s.state.clusterVolumes.run(clusterVolumeByName, from, func(v *modelv1.ClusterVolume) bool { return v.GetSpec().GetName() == name }) {
		return v
	}
	return nil
}

// ClusterVolumesByNode walks the cluster volumes that have an attachment to a node, by id. It reads all cluster volumes.
func (s *Snapshot) ClusterVolumesByNode(node id.ID) iter.Seq[*modelv1.ClusterVolume] {
	return func(yield func(*modelv1.ClusterVolume) bool) {
		for v := range s.ClusterVolumes() {
			if volumespec.AttachmentTo(v, node[:]) != nil && !yield(v) {
				return
			}
		}
	}
}

// TasksWithClusterVolumes walks the tasks that were placed with any cluster volume, including ended ones, by id.
func (s *Snapshot) TasksWithClusterVolumes() iter.Seq[*Task] {
	return s.state.tasks.run(taskWithClusterVolumes, &Task{}, func(*Task) bool { return true })
}

// TasksByClusterVolume walks the tasks that were placed with a cluster volume, including ended ones, by id. It reads all
// tasks that have any cluster volume.
func (s *Snapshot) TasksByClusterVolume(volume id.ID) iter.Seq[*Task] {
	return func(yield func(*Task) bool) {
		for t := range s.TasksWithClusterVolumes() {
			if slices.Contains(t.ClusterVolumes, volume) && !yield(t) {
				return
			}
		}
	}
}

// PutClusterVolume writes a cluster volume. It must be new or made from the object that tx read.
func (tx *Tx) PutClusterVolume(v *modelv1.ClusterVolume) error {
	if err := tx.checkBase(KindClusterVolume, v.GetId(), v.GetMeta()); err != nil {
		return err
	}
	v = proto.CloneOf(v)
	v.Meta = nil
	return tx.write(KindClusterVolume, v.GetId(), &logv1.Operation{Op: &logv1.Operation_PutClusterVolume{PutClusterVolume: v}})
}

func (s *state) clusterVolume(key []byte) *modelv1.ClusterVolume {
	v, _ := s.clusterVolumes.get(&modelv1.ClusterVolume{Id: key})
	return v
}
