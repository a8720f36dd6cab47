package stats_test

import (
	"testing"
	"time"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/internal/volumespec"
	"github.com/skep-project/skep/manager/stats"
	"github.com/skep-project/skep/manager/store/storetest"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestATaskThatWaitsForItsClusterVolumeCountsAsPending(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		observed                       taskstate.State
		attachment                     modelv1.VolumeAttachmentState
		pluginFault, volumeFault, want string
	}{
		{taskstate.Preparing, volumespec.Attaching, "", "", "pending"},
		{taskstate.Preparing, volumespec.Attached, "no socket", "", "pending"},
		{taskstate.Ready, volumespec.Attached, "", "no device", "pending"},
		{taskstate.Preparing, volumespec.Attached, "", "", "preparing"},
		{taskstate.Running, volumespec.Attached, "no socket", "", "running"},
	} {
		s, _, log := storetest.New()
		node, service, volume := id.New().Bytes(), id.New().Bytes(), id.New().Bytes()
		if err := log.Do(
			&logv1.Operation{Op: &logv1.Operation_PutCluster{PutCluster: &modelv1.Cluster{Id: id.New().Bytes(), FeatureLevel: featurelevel.Floor}}},
			&logv1.Operation{Op: &logv1.Operation_PutNode{PutNode: &modelv1.Node{Id: node, Description: &modelv1.NodeDescription{
				CsiNodes:       []*modelv1.CSINode{{Driver: "disks", Fault: tt.pluginFault}},
				ClusterVolumes: []*modelv1.ClusterVolumeReport{{Volume: volume, Fault: tt.volumeFault}},
			}}}},
			&logv1.Operation{Op: &logv1.Operation_PutClusterVolume{PutClusterVolume: &modelv1.ClusterVolume{
				Id: volume, Spec: &modelv1.ClusterVolumeSpec{Name: "data", Driver: "disks"},
				Attachments: []*modelv1.VolumeAttachment{{Id: id.New().Bytes(), Node: node, State: tt.attachment}},
			}}},
			&logv1.Operation{Op: &logv1.Operation_PutService{PutService: &modelv1.Service{Id: service, Target: 1}}},
			&logv1.Operation{Op: &logv1.Operation_PutRevision{PutRevision: &modelv1.Revision{Service: service, Number: 1, Template: &modelv1.TaskTemplate{}}}},
			&logv1.Operation{Op: &logv1.Operation_CreateTask{CreateTask: &modelv1.Task{
				Id: id.New().Bytes(), Service: service, Node: node, Revision: 1, Slot: 1, ClusterVolumes: [][]byte{volume},
				Desired: taskstate.Running, Status: &modelv1.TaskStatus{State: tt.observed},
			}}},
		); err != nil {
			t.Fatal(err)
		}
		if got := stats.CountObjects(s.Snapshot(), time.Time{}).Tasks; got[tt.want] != 1 {
			t.Errorf("%+v: got %v", tt, got)
		}
	}
}
