package explain_test

import (
	"strings"
	"testing"

	"github.com/skep-project/skep/internal/sickness"
	"github.com/skep-project/skep/internal/taskstate"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestExplainSaysWhatHappensToAnUnresponsiveTask(t *testing.T) {
	t.Parallel()
	for want, tt := range map[string]struct{ stuck, ended, data, stops bool }{
		"if that lasts for a minute":          {},
		"no healthy node can take it":         {stuck: true},
		"while its program may write data":    {stuck: true, data: true},
		"its program has ended, and its node": {ended: true},
		"another node can take over":          {ended: true, data: true},
		"its node tries to stop it":           {stops: true},
	} {
		w, req := newHandoverWorld(t, 2), web()
		if tt.data {
			req.Template.Container.Mounts = []*modelv1.Mount{{Type: modelv1.MountType_MOUNT_TYPE_BIND, Source: "/srv", Target: "/data"}}
		}
		x := w.Create(req)
		w.TaskWithRole(10, x, 1, 1, modelv1.TaskRole_TASK_ROLE_INCUMBENT, taskstate.Running)
		if tt.stops {
			w.TaskWithRole(11, x, 1, 2, modelv1.TaskRole_TASK_ROLE_HELD, taskstate.Ready)
			w.Do(&logv1.Operation{Op: &logv1.Operation_Decide{Decide: &logv1.Decide{Task: num(10).Bytes(), Desired: taskstate.Shutdown}}})
		}
		w.Observe(1, &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_READY, UnresponsiveTasks: []*modelv1.UnresponsiveTask{
			{Task: num(10).Bytes(), Cause: sickness.Shim, Stuck: tt.stuck, ProgramEnded: tt.ended},
		}})
		w.wantAnswer("web", want, "its node dev01 has a container whose shim does not answer", "on that host: kill the process")
		w.wantAnswer("dev01", "it cannot control 1 of its tasks", "web.1, with the id TASK", "on that host: kill the process")
	}
}

func TestExplainNamesAHungDiskWithoutItsConsequence(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	w.Observe(1, &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_READY, Conditions: []*modelv1.NodeCondition{
		{Type: modelv1.NodeConditionType_NODE_CONDITION_TYPE_ASSIGNMENTS_BEHIND}, {Type: modelv1.NodeConditionType_NODE_CONDITION_TYPE_DISK_UNRESPONSIVE},
	}})
	w.wantAnswer("dev01", "has a disk that does not answer", "look for disk errors")
	if got := w.FormatAnswer("dev01"); strings.Contains(got, "assignments") {
		t.Errorf("got %q, want nothing about assignments", got)
	}
}
