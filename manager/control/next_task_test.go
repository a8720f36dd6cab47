package control

import (
	"bytes"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/control/swarmtest"
	"github.com/skep-project/skep/manager/exclusive"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// waiting returns the tasks whose slot waits for a time.
func (w *world) waiting() (tasks []*controlv1.TaskView) {
	w.Helper()
	resp, err := w.ListTasks(w.Ctx(), &controlv1.ListTasksRequest{})
	if err != nil {
		w.Fatal(err)
	}
	for _, v := range resp.GetTasks() {
		if v.GetNextAt() != 0 {
			tasks = append(tasks, v)
		}
	}
	return tasks
}

func TestAFailedTaskAndItsFindingHaveTheEndOfTheRestartDelay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1)
		w.Observe(1, &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_READY})
		req := web()
		req.Spec.Restart = &modelv1.RestartPolicy{Delay: int64(time.Minute)}
		w.Create(req)
		w.Settle(swarmtest.Ends(taskstate.Failed, "task: non-zero exit (1)"))
		got := w.waiting()
		if len(got) != 1 || time.Duration(got[0].GetNextAt()-got[0].GetTask().GetStatus().GetAt()) != time.Minute {
			t.Fatalf("got %v, want the failed task with a minute", got)
		}
		resp, err := w.Explain(w.Ctx(), &controlv1.ExplainRequest{Ref: "web"})
		if f := resp.GetFindings()[0]; err != nil || f.GetUntil() != got[0].GetNextAt() || len(f.GetTasks()) != 1 || !bytes.Equal(f.GetTasks()[0], got[0].GetTask().GetId()) {
			t.Errorf("got the finding %v, %v; want that task and its time", f, err)
		}
		w.Pass(2 * time.Minute)
		w.Settle(nil)
		if got := w.waiting(); len(got) != 0 {
			t.Errorf("when the next task runs: got %v, want none", got)
		}
	})
}

func TestALostExclusiveTaskHasTheEndOfItsLease(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 2)
	req := web()
	req.Spec.Exclusive = true
	w.Task(50, w.Create(req), 1, 2, taskstate.Running)
	if got := w.waiting(); len(got) != 0 {
		t.Errorf("while it runs: got %v, want none", got)
	}
	lost := now(w.snapshot())
	w.MarkDown(2, lost)
	snap := w.snapshot()
	if got := w.waiting(); len(got) != 1 || time.Duration(got[0].GetNextAt()-lost) != exclusive.Wait(snap.Cluster(), snap.Node(num(2))) {
		t.Errorf("got %v, want the lost task with the end of its lease", got)
	}
}
