package control

import (
	"testing"
	"time"

	"github.com/skep-project/skep/internal/taskstate"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestTasksOfARebootedNodeCountAfterANewReport(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 2)
	x := w.Create(web())
	w.Raft.Advance(time.Since(w.snapshot().LogTime())) // to the local clock
	w.Task(100, x, 1, 1, taskstate.Running)
	w.Task(101, x, 2, 2, taskstate.Running)
	reboot := w.snapshot().LogTime().UnixNano() + 1
	w.Raft.Advance(time.Second)
	seen := func(status *modelv1.NodeStatus) {
		t.Helper()
		status.State = modelv1.NodeState_NODE_STATE_READY
		w.Do(&logv1.Operation{Op: &logv1.Operation_NodeObservation{NodeObservation: &logv1.NodeObservation{Node: num(2).Bytes(), Status: status}}})
	}
	seen(&modelv1.NodeStatus{RebootedAt: reboot})
	if got := w.View("web").GetRunning(); got != 1 {
		t.Errorf("running tasks after the reboot of one of two nodes = %d, want 1", got)
	}
	resp, err := w.ListTasks(w.Ctx(), &controlv1.ListTasksRequest{})
	if err != nil {
		t.Fatal(err)
	}
	for _, v := range resp.GetTasks() {
		if got, want := v.GetUnknownSince(), map[string]int64{"dev02": reboot}[v.GetNodeName()]; got != want {
			t.Errorf("task on %s: unknown since %d, want %d", v.GetNodeName(), got, want)
		}
	}
	w.Task(102, x, 3, 2, taskstate.Running)
	if got := w.View("web").GetRunning(); got != 2 {
		t.Errorf("running tasks = %d, want 2: one on the other node and one started after the reboot", got)
	}
}
