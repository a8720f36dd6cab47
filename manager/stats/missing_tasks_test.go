package stats_test

import (
	"maps"
	"testing"
	"time"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/stats"
	"github.com/skep-project/skep/manager/store/storetest"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestServicesThatLackTasksAreCountedByName(t *testing.T) {
	t.Parallel()
	s, _, log := storetest.New()
	a, b, lost, paused, excluded := id.New(), id.New(), id.New(), id.New(), id.New()
	for x, node := range map[id.ID]*modelv1.Node{
		a: {}, b: {}, excluded: {},
		lost:   {Status: &modelv1.NodeStatus{LostSince: 1}},
		paused: {Spec: &modelv1.NodeSpec{Availability: modelv1.Availability_AVAILABILITY_PAUSE}},
	} {
		node.Id = x.Bytes()
		if err := log.Do(&logv1.Operation{Op: &logv1.Operation_PutNode{PutNode: node}}); err != nil {
			t.Fatal(err)
		}
	}
	template := &modelv1.TaskTemplate{Placement: &modelv1.Placement{Constraints: []string{"node.id != " + excluded.String()}}}
	type task struct {
		node              id.ID
		desired, observed modelv1.TaskState
	}
	add := func(name string, spec *modelv1.ServiceSpec, tasks ...task) {
		t.Helper()
		service := id.New().Bytes()
		spec.Name = name
		ops := []*logv1.Operation{
			{Op: &logv1.Operation_PutService{PutService: &modelv1.Service{Id: service, Spec: spec, Target: 1}}},
			{Op: &logv1.Operation_PutRevision{PutRevision: &modelv1.Revision{Service: service, Number: 1, Template: template}}},
		}
		for i, task := range tasks {
			created := &modelv1.Task{
				Id: id.New().Bytes(), Service: service, Node: task.node.Bytes(), Revision: 1, Desired: task.desired, Status: &modelv1.TaskStatus{State: task.observed},
			}
			if spec.GetGlobal() == nil {
				created.Slot = uint64(i + 1)
			}
			ops = append(ops, &logv1.Operation{Op: &logv1.Operation_CreateTask{CreateTask: created}})
		}
		if err := log.Do(ops...); err != nil {
			t.Fatal(err)
		}
	}
	replicas := func(n uint64) *modelv1.ServiceSpec {
		return &modelv1.ServiceSpec{Mode: &modelv1.ServiceSpec_Replicated{Replicated: &modelv1.Replicated{Replicas: n}}}
	}
	global := func() *modelv1.ServiceSpec {
		return &modelv1.ServiceSpec{Mode: &modelv1.ServiceSpec_Global{Global: &modelv1.Global{}}}
	}
	const run, stop = taskstate.Running, taskstate.Shutdown
	add("healthy", replicas(1), task{a, stop, taskstate.Failed}, task{a, run, run})
	add("scaled-to-0", replicas(0))
	add("rejected", replicas(2), task{a, run, taskstate.Rejected})
	add("on-a-lost-node", replicas(2), task{a, run, run}, task{lost, run, run})
	add("global-healthy", global(), task{a, run, run}, task{b, run, run}, task{paused, stop, stop})
	add("global-without-room", global(), task{a, run, run})
	add("global-crashing", global(), task{a, run, run}, task{b, run, taskstate.Failed})
	add("starting", replicas(1), task{a, stop, stop}, task{a, run, taskstate.Starting})
	add("global-down", global(), task{a, run, taskstate.Failed})
	add("job", &modelv1.ServiceSpec{Mode: &modelv1.ServiceSpec_ReplicatedJob{ReplicatedJob: &modelv1.ReplicatedJob{Completions: 1}}}, task{a, run, taskstate.Complete})

	got := stats.CountObjects(s.Snapshot(), time.Time{})
	missing := map[string]int{"rejected": 2, "on-a-lost-node": 1, "global-crashing": 1, "global-without-room": 1, "starting": 1, "global-down": 2}
	if !maps.Equal(got.MissingTasks, missing) {
		t.Errorf("the missing tasks are %v, want %v", got.MissingTasks, missing)
	}
	if want := map[string]int{"rejected": 1, "starting": 1, "global-down": 1}; !maps.Equal(got.DownServices, want) {
		t.Errorf("the services without a running task are %v, want %v", got.DownServices, want)
	}
}
