package stats_test

import (
	"maps"
	"testing"
	"testing/synctest"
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

func TestAServiceIsDownAlsoWhileItsTaskRunsForAMomentInACrashLoop(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		global          bool
		earlierFailures uint32
		// ran is how long the failed task was running, and runs is how long the next one has been running.
		ran, runs time.Duration
		want      int
	}{
		"a crash loop":                     {false, 1, 5 * time.Second, 4 * time.Second, 1},
		"a crash loop of a global service": {true, 1, 5 * time.Second, 4 * time.Second, 1},
		"a single crash":                   {false, 0, 5 * time.Second, 4 * time.Second, 0},
		"a loop that is over":              {false, 1, 5 * time.Second, 11 * time.Second, 0},
		"a slow loop whose task serves":    {false, 1, 2 * time.Minute, 30 * time.Second, 0},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) { // the local clock is before the log time here, so the log time counts
				s, _, log := storetest.New()
				do := func(op *logv1.Operation) {
					t.Helper()
					if err := log.Do(op); err != nil {
						t.Fatal(err)
					}
				}
				node, service, slot := id.New().Bytes(), id.New().Bytes(), uint64(1)
				spec := &modelv1.ServiceSpec{Name: "web", Mode: &modelv1.ServiceSpec_Replicated{Replicated: &modelv1.Replicated{Replicas: 1}}}
				if tt.global {
					spec.Mode, slot = &modelv1.ServiceSpec_Global{Global: &modelv1.Global{}}, 0
				}
				do(&logv1.Operation{Op: &logv1.Operation_PutNode{PutNode: &modelv1.Node{Id: node}}})
				do(&logv1.Operation{Op: &logv1.Operation_PutService{PutService: &modelv1.Service{Id: service, Spec: spec, Target: 1}}})
				do(&logv1.Operation{Op: &logv1.Operation_PutRevision{PutRevision: &modelv1.Revision{Service: service, Number: 1, Template: &modelv1.TaskTemplate{}}}})
				create := func(task *modelv1.Task) {
					task.Id, task.Service, task.Node, task.Revision, task.Slot, task.Desired = id.New().Bytes(), service, node, 1, slot, taskstate.Running
					task.Role = modelv1.TaskRole_TASK_ROLE_INCUMBENT // the memory of a task without a role is not read
					do(&logv1.Operation{Op: &logv1.Operation_CreateTask{CreateTask: task}})
				}
				start := s.Now().UnixNano()
				memory := &modelv1.SlotMemory{Failures: []*modelv1.TaskFailures{{Node: node, Count: tt.earlierFailures, At: start}}}
				log.Advance(tt.ran)
				create(&modelv1.Task{Memory: memory, RanAt: start, Status: &modelv1.TaskStatus{State: taskstate.Failed}})
				log.Advance(5 * time.Second)
				create(&modelv1.Task{Status: &modelv1.TaskStatus{State: taskstate.Running}})
				log.Advance(tt.runs)
				do(&logv1.Operation{Op: &logv1.Operation_PutNode{PutNode: &modelv1.Node{Id: id.New().Bytes(), Membership: modelv1.Membership_MEMBERSHIP_PENDING}}}) // commits the time

				got := stats.CountObjects(s.Snapshot(), time.Now())
				if got.DownServices["web"] != tt.want || len(got.MissingTasks) > 0 {
					t.Errorf("got down %v and missing %v, want down %d and none missing", got.DownServices, got.MissingTasks, tt.want)
				}
			})
		})
	}
}
