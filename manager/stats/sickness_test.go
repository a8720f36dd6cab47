package stats_test

import (
	"maps"
	"testing"
	"time"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/sickness"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/stats"
	"github.com/skep-project/skep/manager/store/storetest"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestSickNodesAndTheirEndedProgramsAreCounted(t *testing.T) {
	t.Parallel()
	s, _, log := storetest.New()
	for name, u := range map[string]*modelv1.UnresponsiveTask{"healthy": nil, "runs": {Cause: sickness.Disk}, "ended": {Cause: sickness.Shim, ProgramEnded: true}} {
		node := &modelv1.Node{Id: id.New().Bytes(), Description: &modelv1.NodeDescription{Hostname: name}}
		service := &modelv1.Service{Id: id.New().Bytes(), Target: 1, Spec: &modelv1.ServiceSpec{
			Name: name, Mode: &modelv1.ServiceSpec_Replicated{Replicated: &modelv1.Replicated{Replicas: 1}},
		}}
		task := &modelv1.Task{
			Id: id.New().Bytes(), Service: service.GetId(), Node: node.GetId(), Revision: 1, Slot: 1,
			Desired: taskstate.Running, Status: &modelv1.TaskStatus{State: taskstate.Running},
		}
		if u != nil {
			u.Task, node.Status = task.GetId(), &modelv1.NodeStatus{UnresponsiveTasks: []*modelv1.UnresponsiveTask{u}}
		}
		if err := log.Do(
			&logv1.Operation{Op: &logv1.Operation_PutNode{PutNode: node}},
			&logv1.Operation{Op: &logv1.Operation_PutService{PutService: service}},
			&logv1.Operation{Op: &logv1.Operation_PutRevision{PutRevision: &modelv1.Revision{Service: service.GetId(), Number: 1, Template: &modelv1.TaskTemplate{}}}},
			&logv1.Operation{Op: &logv1.Operation_CreateTask{CreateTask: task}},
		); err != nil {
			t.Fatal(err)
		}
	}
	got := stats.CountObjects(s.Snapshot(), time.Time{})
	if want := map[string]string{"runs": "disk", "ended": "shim"}; !maps.Equal(got.SickNodes, want) {
		t.Errorf("sick nodes %v, want %v", got.SickNodes, want)
	}
	if want := map[string]int{"ended": 1}; !maps.Equal(got.MissingTasks, want) {
		t.Errorf("missing tasks %v, want %v", got.MissingTasks, want)
	}
}
