package explain_test

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/control/swarmtest"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// newHandoverWorld returns a swarm whose nodes can run any task.
func newHandoverWorld(t *testing.T, nodes byte) *world {
	t.Helper()
	w := newWorld(t, nodes)
	for n := range nodes {
		w.Do(&logv1.Operation{Op: &logv1.Operation_NodeObservation{NodeObservation: &logv1.NodeObservation{
			Node: num(n + 1).Bytes(), Status: &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_READY},
			Description: &modelv1.NodeDescription{Hostname: "dev0" + string('1'+rune(n)), FeatureLevel: featurelevel.Floor, WireguardKey: []byte{n}, Os: "linux", Architecture: "x86_64"},
		}}})
	}
	return w
}

// wantAnswer checks that the answer about ref contains each text.
func (w *world) wantAnswer(ref string, texts ...string) {
	w.Helper()
	got := w.FormatAnswer(ref)
	for _, text := range texts {
		if !strings.Contains(got, text) {
			w.Errorf("explain %s: got\n%s\nwant %q", ref, got, text)
		}
	}
}

func TestExplainSaysWhatAHeldTaskWaitsFor(t *testing.T) {
	t.Parallel()
	w := newHandoverWorld(t, 2)
	x := w.Create(web())
	report := func(status *modelv1.TaskStatus) {
		w.Do(&logv1.Operation{Op: &logv1.Operation_Report{Report: &logv1.Report{Task: num(11).Bytes(), Node: num(2).Bytes(), Status: status}}})
	}
	w.TaskWithRole(10, x, 1, 1, modelv1.TaskRole_TASK_ROLE_INCUMBENT, taskstate.Running)
	w.TaskWithRole(11, x, 1, 2, modelv1.TaskRole_TASK_ROLE_HELD, taskstate.Preparing)
	for _, ref := range []string{"web", "web.1", num(10).String()} {
		w.wantAnswer(ref, "web.1: the old task serves, and its successor waits: dev02 has been preparing its container", "the old task runs on dev01")
	}
	report(&modelv1.TaskStatus{State: taskstate.Ready})
	w.wantAnswer("web", "it is prepared on dev02, and starts when the slot has its turn")
	w.Do(&logv1.Operation{Op: &logv1.Operation_Decide{Decide: &logv1.Decide{Task: num(10).Bytes(), Desired: taskstate.Shutdown}}})
	w.wantAnswer("web", "web.1: its successor is prepared on dev02, and starts when the old task has ended", "the old task has been stopping on dev01")
	w.MarkDown(1, w.Snapshot().Now().UnixNano())
	w.wantAnswer("web", "no contact with dev01, the node of the old task")
}

func TestAnImageThatNoRegistryHasCanBeLoaded(t *testing.T) {
	t.Parallel()
	for text, hint := range map[string]bool{
		"no such image only:1: registry example.com does not have it":        true,
		"image only:1: registry example.com has it, but not for linux/arm64": false,
	} {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t, 1)
			w.OneWeb(nil)
			w.Settle(swarmtest.Ends(taskstate.Rejected, text))
			if got := w.FormatAnswer("web"); strings.Contains(got, "ctl image load FILE") != hint {
				t.Errorf("got %q, want the hint: %v", got, hint)
			}
		})
	}
}

func TestExplainNamesTheNodesThatAGlobalServiceLeavesOut(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newHandoverWorld(t, 3)
		w.OneWeb(func(req *controlv1.CreateServiceRequest) {
			req.Spec.Mode = &modelv1.ServiceSpec_Global{Global: &modelv1.Global{}}
		})
		w.Settle(nil)
		w.SetAvailability("dev02", modelv1.Availability_AVAILABILITY_PAUSE)
		w.MarkDown(3, w.Snapshot().Now().UnixNano())
		w.Settle(func(t *store.Task) *modelv1.TaskStatus {
			if t.Node == num(2) {
				return &modelv1.TaskStatus{State: taskstate.Failed, Error: "task: non-zero exit (137)"}
			}
			return &modelv1.TaskStatus{State: taskstate.Running}
		})
		for range 2 { // during the restart delay and after it
			w.wantAnswer("web", "no next task starts while dev02 is paused", "web: it leaves out 1 node\n  dev03 is down")
			resp, err := w.ListTasks(w.Ctx(), &controlv1.ListTasksRequest{Filter: &controlv1.Filter{Nodes: []string{"dev02"}}})
			if err != nil || resp.GetTasks()[0].GetNextAt() != 0 {
				t.Errorf("got %v, %v; want no time for the next task", resp, err)
			}
			w.Pass(time.Minute)
			w.Settle(nil)
		}
	})
}

// updateWeb creates the service web with one task, lets it run, and then changes its template.
func (w *world) updateWeb(create func(*controlv1.CreateServiceRequest), change func(*modelv1.TaskTemplate)) {
	w.Helper()
	w.OneWeb(create)
	w.Settle(nil)
	if err := w.Update("web", func(req *controlv1.UpdateServiceRequest) { change(req.GetTemplate()) }); err != nil {
		w.Fatal(err)
	}
}

func TestExplainSaysWhyAnUpdateHasNotStoppedTheOldTask(t *testing.T) {
	t.Parallel()
	force := func(tpl *modelv1.TaskTemplate) { tpl.Force++ }
	rejectNew := func(t *store.Task) *modelv1.TaskStatus {
		if t.Revision == 1 {
			return &modelv1.TaskStatus{State: taskstate.Running}
		}
		return &modelv1.TaskStatus{State: taskstate.Rejected, Error: "no such image web:2: registry example.com does not have it"}
	}
	for name, tt := range map[string]struct {
		create  func(*controlv1.CreateServiceRequest)
		change  func(*modelv1.TaskTemplate)
		outcome func(*store.Task) *modelv1.TaskStatus
		want    []string
		wait    time.Duration
	}{
		"no node": {
			change: func(tpl *modelv1.TaskTemplate) {
				tpl.Placement = &modelv1.Placement{Constraints: []string{"node.labels.zone==b"}}
			},
			want: []string{"web.1: the old task serves, and its successor waits: no suitable node", "next: ctl node update --label-add zone=b dev01",
				"it is not complete before a task of the new revision has run for 5s"},
		},
		"another platform": {
			change: func(tpl *modelv1.TaskTemplate) {
				tpl.Container.Image, tpl.Placement = "web:2", &modelv1.Placement{Platforms: []string{"linux/arm64"}}
			},
			want: []string{"its successor waits: no suitable node", "next: ctl node inspect --pretty dev01"},
		},
		"a rollback": {
			create: func(req *controlv1.CreateServiceRequest) {
				req.Spec.Update = &modelv1.UpdateConfig{Parallelism: 1, FailureAction: modelv1.FailureAction_FAILURE_ACTION_ROLLBACK}
			},
			change: force, outcome: rejectNew, wait: 6 * time.Second,
			want: []string{"web: it was rolled back", "web.1 on dev01: no such image web:2"},
		},
		"a rejection": {
			change: force, outcome: rejectNew,
			want: []string{"web: update paused", "web.1 on dev01: no such image web:2", "the old task of web.1 still serves on dev01"},
		},
		"a rejection that is tolerated": {
			create: func(req *controlv1.CreateServiceRequest) {
				req.Spec.Update = &modelv1.UpdateConfig{Parallelism: 1, FailureAction: modelv1.FailureAction_FAILURE_ACTION_CONTINUE}
			},
			change: force, outcome: rejectNew,
			want: []string{"web.1: the old task serves, and its successor was rejected: no such image web:2", "the next task starts in"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newHandoverWorld(t, 1)
				w.updateWeb(tt.create, tt.change)
				w.Settle(tt.outcome)
				time.Sleep(tt.wait)
				w.Settle(tt.outcome)
				w.wantAnswer("web", tt.want...)
			})
		})
	}
}

func TestASuccessorInAFullNetworkNamesTheUpdateWithoutPreparation(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newHandoverWorld(t, 1)
		w.Network("small", "10.9.0.0/28")
		w.updateWeb(func(req *controlv1.CreateServiceRequest) {
			req.Spec.GetReplicated().Replicas, req.Networks = 16, []*controlv1.NetworkRef{{Ref: "small"}}
			req.Spec.Update = &modelv1.UpdateConfig{} // all slots at once
		}, func(tpl *modelv1.TaskTemplate) { tpl.Force++ })
		w.Settle(nil)
		w.wantAnswer("web", "its successor waits: network small has no free address", "next: ctl service update --update-prepare=false web")
	})
}

func TestExplainNamesASuccessorThatIsOlderThanTheRestartedTask(t *testing.T) {
	t.Parallel()
	w := newHandoverWorld(t, 2)
	x := w.Create(web())
	w.TaskWithRole(10, x, 1, 2, modelv1.TaskRole_TASK_ROLE_HELD, taskstate.Preparing)
	w.TaskWithRole(11, x, 1, 1, modelv1.TaskRole_TASK_ROLE_INCUMBENT, taskstate.Running)
	w.wantAnswer("web", "web.1: the old task serves, and its successor waits", "the old task runs on dev01")
}

func TestASuccessorThatWasGivenUpIsNotTheReplacedTask(t *testing.T) {
	t.Parallel()
	w := newHandoverWorld(t, 3)
	x := w.Create(web())
	w.TaskWithRole(10, x, 1, 1, modelv1.TaskRole_TASK_ROLE_INCUMBENT, taskstate.Running)
	w.TaskWithRole(11, x, 1, 2, modelv1.TaskRole_TASK_ROLE_HELD, taskstate.Ready)
	for task, reason := range map[byte]string{10: "node dev01 is down", 11: "prepared in case a silent node does not return"} {
		w.Do(&logv1.Operation{Op: &logv1.Operation_Decide{Decide: &logv1.Decide{Task: num(task).Bytes(), Desired: taskstate.Shutdown, Reason: &reason}}})
	}
	w.TaskWithRole(12, x, 1, 3, modelv1.TaskRole_TASK_ROLE_INCUMBENT, taskstate.Running)
	w.wantAnswer("web.1", "in place of another task: node dev01 is down")
}

func TestExplainNamesTheConstraintOfAGlobalServiceWithoutANode(t *testing.T) {
	t.Parallel()
	w, req := newHandoverWorld(t, 1), web()
	req.Spec.Mode = &modelv1.ServiceSpec_Global{Global: &modelv1.Global{}}
	req.Template.Placement = &modelv1.Placement{Constraints: []string{"node.labels.typo==y"}}
	w.Create(req)
	w.wantAnswer("web", "web: it runs on no node", "node.labels.typo==y")
}
