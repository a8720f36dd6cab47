package control

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/control/swarmtest"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestAWaitingTaskHasTheFaultOfItsVolumeAsItsReason(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1)
		node, volume, task := swarmtest.Num(1).Bytes(), swarmtest.Num(50).Bytes(), swarmtest.Num(101).Bytes()
		put := func(info *modelv1.ClusterVolumeInfo) {
			w.Do(&logv1.Operation{Op: &logv1.Operation_PutClusterVolume{PutClusterVolume: &modelv1.ClusterVolume{
				Id: volume, Spec: &modelv1.ClusterVolumeSpec{Name: "data", Driver: "d.io"}, Info: info,
			}}})
		}
		put(nil)
		w.Do(&logv1.Operation{Op: &logv1.Operation_CreateTask{CreateTask: &modelv1.Task{
			Id: task, Service: w.PutService(web()).Bytes(), Revision: 1, Slot: 1, Node: node, Desired: taskstate.Running, ClusterVolumes: [][]byte{volume},
		}}}, &logv1.Operation{Op: &logv1.Operation_Report{Report: &logv1.Report{Task: task, Node: node, Status: &modelv1.TaskStatus{State: taskstate.Preparing}}}})
		wantReason := func(tasks []*controlv1.TaskView, want string) {
			t.Helper()
			if len(tasks) != 1 || !strings.Contains(tasks[0].GetTask().GetReason(), want) {
				t.Errorf("got %v, want one task with the reason %q", tasks, want)
			}
		}
		ctx, cancel := context.WithCancel(w.Ctx())
		defer cancel()
		s := &stream{ctx: ctx, sent: make(chan *controlv1.WatchServiceResponse)}
		go w.WatchService(&controlv1.WatchServiceRequest{Ref: "web"}, s)
		wantReason((<-s.sent).GetTasks(), "volume data cannot be created")
		put(&modelv1.ClusterVolumeInfo{Handle: "h"})
		wantReason((<-s.sent).GetTasks(), "volume data cannot be attached")
		list, _ := w.ListTasks(w.Ctx(), &controlv1.ListTasksRequest{})
		wantReason(list.GetTasks(), "; next: ctl service create")
		w.Do(&logv1.Operation{Op: &logv1.Operation_Report{Report: &logv1.Report{Task: task, Node: node, Status: &modelv1.TaskStatus{State: taskstate.Ready}}}})
		wantReason((<-s.sent).GetTasks(), "volume data cannot be attached") // as a released successor
	})
}
