package explain_test

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/control/swarmtest"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// TestExplainAnswersQuestions contains the whole answer to each question that operators have. Package cli tests
// those about a locked manager and a lost quorum.
func TestExplainAnswersQuestions(t *testing.T) {
	t.Parallel()
	const outOfMemory, exitOne = "task: non-zero exit (137): out of memory", "task: non-zero exit (1)"
	for _, tt := range []struct {
		question, ref string
		fault         func(*world)
		want          string
	}{
		{question: "why is it pending?", ref: "web", fault: func(w *world) {
			w.SetAvailability("dev01", modelv1.Availability_AVAILABILITY_PAUSE)
			w.SetAvailability("dev02", modelv1.Availability_AVAILABILITY_DRAIN)
			w.MarkDown(3, w.Snapshot().Now().UnixNano())
			w.ThreeWebs(nil)
			w.Settle(nil)
		}, want: `web.1, web.2, web.3: no suitable node among 3 (1 is down, 1 is paused, 1 is drained)
  dev02 is drained
  dev01 is paused
  dev03 is down
  next: ctl node update --availability active dev02`},
		{question: "why is it not updated?", ref: "web", fault: func(w *world) {
			w.ThreeWebs(nil)
			w.Settle(nil)
			if err := w.Update("web", func(req *controlv1.UpdateServiceRequest) { req.Template.Container.Image = "alpine:2" }); err != nil {
				w.Fatal(err)
			}
			w.RunFor(time.Second, func(t *store.Task) string {
				if t.Revision == 2 {
					return exitOne
				}
				return ""
			})
		}, want: `web: update paused: task TASK failed
  web.1 on dev01: task: non-zero exit (1)
  ctl service update web continues it, and ctl service rollback web returns to the previous revision
  next: ctl service logs --tail 20 TASK
web.1: task: non-zero exit (1)
  on dev01
  the next task starts in less than a second
  next: ctl service logs --tail 20 TASK`},
		{question: "why was it restarted?", ref: "web.1", fault: func(w *world) {
			failed := id.ID{}
			w.OneWeb(nil)
			w.RunFor(10*time.Minute, func(t *store.Task) string {
				if failed.IsZero() || failed == t.ID {
					failed = t.ID
					return outOfMemory
				}
				return ""
			})
		}, want: `web.1: it started 9 minutes ago in place of another task: task: non-zero exit (137): out of memory
  that task is TASK on dev01
  next: ctl service update --limit-memory SIZE web`},
		{question: "why does it start again?", ref: "web.1", fault: func(w *world) {
			w.OneWeb(nil)
			w.Settle(nil)
			if err := w.Update("web", func(req *controlv1.UpdateServiceRequest) { req.Template.Container.Image = "alpine:2" }); err != nil {
				w.Fatal(err)
			}
			w.Settle(swarmtest.Ends(taskstate.Starting, ""))
		}, want: `web.1: it started on dev01 less than a second ago, but is not healthy yet
  it has the health check of its image, if there is one
  it was created in place of another task: an update changed the service (TASK on dev01)
  next: ctl service logs --tail 20 TASK`},
		{question: "why does it get no other task?", ref: "web", fault: func(w *world) {
			w.OneWeb(func(req *controlv1.CreateServiceRequest) {
				req.Spec.Restart = &modelv1.RestartPolicy{Condition: modelv1.RestartCondition_RESTART_CONDITION_ANY, Delay: int64(5 * time.Second), MaxAttempts: 2}
			})
			w.RunFor(time.Minute, func(*store.Task) string { return exitOne })
		}, want: `web.1: task: non-zero exit (1)
  on dev01
  its restart policy allows 2 restarts, so it starts no other task: ctl service update --force web does
  its slot has had 3 failures in the last minutes
  next: ctl service logs --tail 20 TASK`},
		{question: "why does it get no other task, although its node is down?", ref: "web", fault: func(w *world) {
			w.OneWeb(func(req *controlv1.CreateServiceRequest) { req.Spec.Exclusive = true })
			w.Settle(nil)
			w.Observe(1, &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_DOWN, LostSince: w.Snapshot().Now().Add(-13 * time.Second).UnixNano()})
			w.Settle(nil)
		}, want: `web.1: no contact with its node dev01 for 13 seconds
  web is exclusive: its next task starts when the container there has surely ended, in 4 seconds at the earliest
  next: ctl explain dev01`},
		{question: "why is it slow?", ref: "web", fault: func(w *world) {
			w.SetCallNode(func(_ context.Context, _ id.ID, kind dispatchv1.StreamKind, _, resp proto.Message) error {
				if kind == dispatchv1.StreamKind_STREAM_KIND_LIST_PULLS {
					proto.Merge(resp, &dispatchv1.ListPullsResponse{Pulls: []*dispatchv1.Pull{{Image: swarmtest.WebImage, Progress: &modelv1.PullProgress{Received: 3e6, Total: 30e6}}}})
				}
				return nil
			})
			w.OneWeb(nil)
			w.Settle(swarmtest.Ends(taskstate.Preparing, ""))
			w.Raft.Advance(3 * time.Minute)
			w.Observe(2, &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_READY})
		}, want: `web.1: dev01 has been preparing its container for 3 minutes
  image docker.io/library/alpine:latest: 3MB of 30MB received
  next: ctl service ps web`},
		{question: "why is it slow, without an image?", ref: "web", fault: func(w *world) {
			w.Group.CommitTime, w.Group.WriteTime = 1234*time.Millisecond, 1190*time.Millisecond
			w.OneWeb(nil)
			w.Settle(swarmtest.Ends(taskstate.Preparing, ""))
			w.Raft.Advance(time.Minute)
			w.Observe(2, &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_READY})
		}, want: `every step is slow: the leader dev01 takes 1.23s to commit a change
  its disk takes 1.19s to write the log
  run the command on the machine of dev01
  next: iostat -x 5 2
web.1: dev01 has been preparing its container for about a minute
  next: ctl service ps web`},
		{question: "why is the node down?", ref: "dev02", fault: func(w *world) {
			w.Observe(2, &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_DOWN, Message: "no heartbeat for 10s", ObservedAddress: "192.0.2.2:38800",
				LostSince: w.Snapshot().Now().Add(-3 * time.Minute).UnixNano()})
		}, want: `dev02: it is down for 3 minutes
  no heartbeat for 10s
  its last address is 192.0.2.2
  run the command on the machine
  next: journalctl -u skep -n 50`},
	} {
		t.Run(tt.question, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t, 3)
				for n := range byte(3) {
					w.Observe(n+1, &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_READY})
				}
				tt.fault(w)
				if got := w.FormatAnswer(tt.ref); got != tt.want {
					t.Errorf("answer:\n%s\n\nwant:\n%s", got, tt.want)
				}
			})
		})
	}
}

// TestOnlyASlowLeaderIsACause: a service that runs does not wait for the leader, and a usual commit delays nothing.
func TestOnlyASlowLeaderIsACause(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		what          string
		commit, write time.Duration
		state         modelv1.TaskState
		want          string
	}{
		{"a usual leader", 40 * time.Millisecond, 20 * time.Millisecond, taskstate.Preparing, ""},
		{"a service that runs", 2 * time.Second, 2 * time.Second, taskstate.Running, ""},
		{"a slow network", 2 * time.Second, 20 * time.Millisecond, taskstate.Preparing, "its disk takes only 20ms of that: the other managers or the network are slow\n  next: ctl node ls"},
	} {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t, 3)
			for n := range byte(3) {
				w.Observe(n+1, &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_READY})
			}
			w.Group.CommitTime, w.Group.WriteTime = tt.commit, tt.write
			w.OneWeb(nil)
			w.Settle(swarmtest.Ends(tt.state, ""))
			w.Raft.Advance(3 * time.Minute)
			w.Observe(2, &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_READY})
			got := w.FormatAnswer("web")
			if strings.Contains(got, "every step is slow") != (tt.want != "") || !strings.Contains(got, tt.want) {
				t.Errorf("%s: answer:\n%s\n\nwant %q", tt.what, got, tt.want)
			}
		})
	}
}
