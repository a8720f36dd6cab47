package control

import (
	"testing"

	"github.com/skep-project/skep/internal/sickness"
	"github.com/skep-project/skep/internal/taskstate"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestAnUnresponsiveTaskCountsUntilItsProgramHasEnded(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	w.Task(100, w.Create(web()), 1, 1, taskstate.Running)
	for ended, want := range map[bool]int{false: 1, true: 0} {
		u := &modelv1.UnresponsiveTask{Task: num(100).Bytes(), Cause: sickness.Shim, ProgramEnded: ended, Since: 7}
		w.Observe(1, &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_READY, UnresponsiveTasks: []*modelv1.UnresponsiveTask{u}})
		if got := int(w.View("web").GetRunning()); got != want {
			t.Errorf("%v: %d tasks run, want %d", u, got, want)
		}
		resp, err := w.ListTasks(w.Ctx(), &controlv1.ListTasksRequest{})
		if err != nil {
			t.Fatal(err)
		}
		if got, reason := resp.GetTasks()[0], sickness.TaskText("dev01", u); got.GetUnknownSince() != 7 || got.GetTask().GetReason() != reason {
			t.Errorf("got %v, want unknown since 7 and the reason %q", got, reason)
		}
	}
}
