package lookup

import (
	"testing"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/control/swarmtest"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestRunningTask(t *testing.T) {
	t.Parallel()
	w, num, second := swarmtest.New(t), swarmtest.Num, swarmtest.Web()
	w.Init(3, nil, false)
	second.Spec.Name = "one"
	web, one := w.PutService(swarmtest.Web()), w.PutService(second)
	w.Task(20, web, 1, 1, taskstate.Failed)
	w.Task(21, web, 1, 2, taskstate.Running)
	w.Task(22, web, 2, 3, taskstate.Starting)
	w.Task(23, web, 3, 3, taskstate.Preparing)
	w.Task(24, one, 0, 2, taskstate.Running) // as of a global service
	for ref, want := range map[string]byte{
		"web.1": 21, "web.2": 22, "web.1." + num(21).String(): 21, num(22).String(): 22,
		"one": 24, "one.dev02": 24, "one.dev02." + num(24).String(): 24, "one." + num(2).String(): 24,
	} {
		if got, err := RunningTask(w.Snapshot(), ref); err != nil || got.ID != num(want) {
			t.Errorf("%s: %v, %v; want task %s", ref, got, err, num(want))
		}
	}
	w.Do(&logv1.Operation{Op: &logv1.Operation_NodeObservation{NodeObservation: &logv1.NodeObservation{Node: num(2).Bytes(),
		Description: &modelv1.NodeDescription{Hostname: "dev02.example.com"}}}})
	for _, ref := range []string{"one.dev02.example.com", "one.dev02.example.com." + num(24).String()} {
		if got, err := RunningTask(w.Snapshot(), ref); err != nil || got.ID != num(24) {
			t.Errorf("%s: %v, %v; want the task on this node", ref, got, err)
		}
	}
	_, err := RunningTask(w.Snapshot(), "web")
	w.WantRefusal(err, errdefs.IsInvalidArgument, `"web" is ambiguous: 2 tasks are running`, "web.1, web.2")
	_, err = RunningTask(w.Snapshot(), "web.3")
	w.WantRefusal(err, errdefs.IsFailedPrecondition, "task web.3 is not running: its state is preparing", "ctl service ps web")
	_, err = RunningTask(w.Snapshot(), "web.9\x1b[2J")
	w.WantRefusal(err, errdefs.IsNotFound, `task "web.9\x1b[2J" not found`, "ctl service ps")
}

func TestTheNameOfAServiceWithoutTasksIsNoBeginningOfAnID(t *testing.T) {
	t.Parallel()
	w, empty := swarmtest.New(t), swarmtest.Web()
	w.Init(3, nil, false)
	w.Task(21, w.PutService(swarmtest.Web()), 1, 2, taskstate.Running)
	name := swarmtest.Num(21).String()[:2]
	empty.Spec.Name = name
	w.PutService(empty)
	_, err := ServingTask(w.Snapshot(), name)
	w.WantRefusal(err, errdefs.IsNotFound, "service "+name+" has no task", "ctl explain "+name)
}

func TestACanaryServesAForwardOnlyIfNoOtherTaskDoes(t *testing.T) {
	t.Parallel()
	w, num := swarmtest.New(t), swarmtest.Num
	w.Init(3, nil, false)
	web := w.PutService(swarmtest.Web())
	svc := proto.CloneOf(w.Snapshot().Service(web))
	svc.Target, svc.LastRevision, svc.Canaries = 2, 2, 1
	w.Do(&logv1.Operation{Op: &logv1.Operation_PutRevision{PutRevision: &modelv1.Revision{Service: web.Bytes(), Number: 2, Template: swarmtest.Web().GetTemplate()}}},
		&logv1.Operation{Op: &logv1.Operation_PutService{PutService: svc}},
		&logv1.Operation{Op: &logv1.Operation_CreateTask{CreateTask: &modelv1.Task{
			Id: num(21).Bytes(), Service: web.Bytes(), Revision: 2, Slot: 1, Node: num(1).Bytes(), Desired: taskstate.Running,
		}}},
		&logv1.Operation{Op: &logv1.Operation_Report{Report: &logv1.Report{
			Task: num(21).Bytes(), Node: num(1).Bytes(), Status: &modelv1.TaskStatus{State: taskstate.Running},
		}}})
	w.Task(22, web, 2, 2, taskstate.Starting)
	if got, err := ServingTask(w.Snapshot(), "web"); err != nil || got.ID != num(21) {
		t.Errorf("beside a starting task: got %v, %v; want the canary", got, err)
	}
	w.Task(23, web, 3, 3, taskstate.Running)
	if got, err := ServingTask(w.Snapshot(), "web"); err != nil || got.ID != num(23) {
		t.Errorf("beside a healthy task: got %v, %v; want that task", got, err)
	}
}

func TestATaskOnANodeThatIsDownServesAForwardLast(t *testing.T) {
	t.Parallel()
	w, num := swarmtest.New(t), swarmtest.Num
	w.Init(3, nil, false)
	web := w.PutService(swarmtest.Web())
	w.Task(21, web, 1, 2, taskstate.Running)
	w.Task(22, web, 2, 3, taskstate.Starting)
	w.MarkDown(2, 1)
	if got, err := ServingTask(w.Snapshot(), "web"); err != nil || got.ID != num(22) {
		t.Errorf("got %v, %v; want the task on the ready node", got, err)
	}
}
