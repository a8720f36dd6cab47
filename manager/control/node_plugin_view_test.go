package control

import (
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/store/storetest"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestNoClientWaitsForANodePluginOnANodeThatIsDown(t *testing.T) {
	t.Parallel()
	for state, want := range map[modelv1.NodeState]uint64{modelv1.NodeState_NODE_STATE_READY: 1, modelv1.NodeState_NODE_STATE_DOWN: 0} {
		s, _, log := storetest.New()
		node, service := id.New().Bytes(), id.New()
		spec := &modelv1.ServiceSpec{Mode: &modelv1.ServiceSpec_Global{Global: &modelv1.Global{}}}
		template := &modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{CsiNode: "disks"}}
		if err := log.Do(
			&logv1.Operation{Op: &logv1.Operation_PutNode{PutNode: &modelv1.Node{Id: node, Status: &modelv1.NodeStatus{State: state}}}},
			&logv1.Operation{Op: &logv1.Operation_PutService{PutService: &modelv1.Service{Id: service.Bytes(), Target: 1, Spec: spec}}},
			&logv1.Operation{Op: &logv1.Operation_PutRevision{PutRevision: &modelv1.Revision{Service: service.Bytes(), Number: 1, Template: template}}},
			&logv1.Operation{Op: &logv1.Operation_CreateTask{CreateTask: &modelv1.Task{
				Id: id.New().Bytes(), Service: service.Bytes(), Node: node, Revision: 1,
				Desired: taskstate.Running, Status: &modelv1.TaskStatus{State: taskstate.Running},
			}}},
		); err != nil {
			t.Fatal(err)
		}
		update := fullUpdate(s.Snapshot(), service)
		view, awaited := update.GetService(), update.GetTasks()[0].GetTask().GetDesired() == taskstate.Running
		if view.GetDesired() != want || view.GetLeftOut() != 1-want || awaited != (want == 1) {
			t.Errorf("%v: got %v, want %d desired tasks and %d nodes left out", state, update, want, 1-want)
		}

		drained := proto.CloneOf(s.Snapshot().Node(id.Of(node)))
		drained.Spec = &modelv1.NodeSpec{Availability: modelv1.Availability_AVAILABILITY_DRAIN}
		if err := log.Do(&logv1.Operation{Op: &logv1.Operation_PutNode{PutNode: drained}}); err != nil {
			t.Fatal(err)
		}
		task := s.Snapshot().Task(id.Of(update.GetTasks()[0].GetTask().GetId()))
		if got := display.NewEvictions(s.Snapshot()).MustLeave(task); got != (want == 1) {
			t.Errorf("%v: a drain waits for the task: %v, want %v", state, got, want == 1)
		}
	}
}
