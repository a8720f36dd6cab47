package dispatch

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/sickness"
	"github.com/skep-project/skep/internal/taskstate"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestUnresponsiveTasksAreSanitizedAndLimited(t *testing.T) {
	t.Parallel()
	a, b := nodeN(10).Bytes(), nodeN(11).Bytes()
	sent := &dispatchv1.NodeConditions{UnresponsiveTasks: []*modelv1.UnresponsiveTask{
		{Task: b, Cause: 99}, nil, {Task: []byte("short")}, {Task: a, Cause: sickness.Shim, ProgramEnded: true, Stuck: true, Since: 7}, {Task: b, Cause: 99},
	}}
	want := &dispatchv1.NodeConditions{UnresponsiveTasks: []*modelv1.UnresponsiveTask{
		{Task: a, Cause: sickness.Shim, ProgramEnded: true, Stuck: true}, {Task: b, Cause: sickness.Container},
	}}
	if got := sanitizeConditions(sent); !proto.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
	var many []*modelv1.UnresponsiveTask
	for range maxUnresponsive + 1 {
		many = append(many, &modelv1.UnresponsiveTask{Task: id.New().Bytes()})
	}
	if got := len(sanitizeUnresponsive(many)); got != maxUnresponsive {
		t.Errorf("got %d tasks, want %d", got, maxUnresponsive)
	}
}

func (r *replica) raiseLevel(level uint32) {
	r.do(&logv1.Operation{Op: &logv1.Operation_RaiseFeatureLevel{RaiseFeatureLevel: &logv1.RaiseFeatureLevel{Level: level}}})
}

// sendAndWait sends a request, and lets a second pass.
func (a *agent) sendAndWait(req *dispatchv1.SessionRequest) {
	a.t.Helper()
	if err := a.Send(req); err != nil {
		a.t.Fatal(err)
	}
	time.Sleep(time.Second)
	synctest.Wait()
}

func TestANodesOwnUnresponsiveTasksAreStoredWithTheTimeOfTheFirstReport(t *testing.T) {
	t.Parallel()
	inBubble(t, func(ctx context.Context, t *testing.T, r *replica, _, follower *manager) {
		r.service()
		own, foreign := r.task(10, 1).GetId(), r.task(11, 2).GetId()
		a := follower.open(ctx, t, 1, opening(1))
		report := func(tasks []*modelv1.UnresponsiveTask) []*modelv1.UnresponsiveTask {
			a.sendAndWait(&dispatchv1.SessionRequest{Conditions: &dispatchv1.NodeConditions{UnresponsiveTasks: tasks}})
			return r.Snapshot().Node(nodeN(1)).GetStatus().GetUnresponsiveTasks()
		}
		first := report([]*modelv1.UnresponsiveTask{{Task: own}, {Task: foreign}, {Task: nodeN(99).Bytes()}})
		if len(first) != 1 || !slices.Equal(first[0].GetTask(), own) || first[0].GetSince() == 0 {
			t.Fatalf("got %v, want only the task of this node, with a time", first)
		}
		if got := report([]*modelv1.UnresponsiveTask{{Task: own, Stuck: true}}); len(got) != 1 || !got[0].GetStuck() || got[0].GetSince() != first[0].GetSince() {
			t.Errorf("got %v, want a stuck task since %d", got, first[0].GetSince())
		}
		if got := report(nil); len(got) != 0 {
			t.Errorf("got %v after the repair, want none", got)
		}
	})
}

func TestSicknessAndUnreachableRegistriesAreStored(t *testing.T) {
	t.Parallel()
	inBubble(t, func(ctx context.Context, t *testing.T, r *replica, _, follower *manager) {
		r.service()
		first, beat := opening(1), uint64(1)
		first.Conditions = &dispatchv1.NodeConditions{
			Conditions:        conditions(noRuntime, modelv1.NodeConditionType_NODE_CONDITION_TYPE_DISK_UNRESPONSIVE),
			UnresponsiveTasks: []*modelv1.UnresponsiveTask{{Task: r.task(10, 1).GetId()}},
		}
		a := follower.open(ctx, t, 1, first)
		task := r.task(20, 1).GetId()
		a.sendAndWait(&dispatchv1.SessionRequest{Reports: &dispatchv1.Reports{Sequence: beat, Reports: []*dispatchv1.TaskReport{
			{Task: task, Status: &modelv1.TaskStatus{State: taskstate.Rejected, Error: "no answer", RegistryUnreachable: true}},
		}}})
		for range 12 {
			beat++
			a.sendAndWait(&dispatchv1.SessionRequest{Heartbeat: beat, Applied: r.Snapshot().Index()})
		}
		if got := r.Snapshot().Node(nodeN(1)).GetStatus(); len(got.GetConditions()) != 2 || len(got.GetUnresponsiveTasks()) != 1 {
			t.Errorf("node status %v, want two conditions and a task", got)
		}
		if got := r.Snapshot().Task(id.ID(task)).InSlot(); got.Observed != taskstate.Rejected || !got.RegistryUnreachable {
			t.Errorf("task is %v, registry unreachable: %v; want a rejection by an unreachable registry", got.Observed, got.RegistryUnreachable)
		}
	})
}

func TestATaskThatMustStopGetsALongerGracePeriodOfTheTargetRevision(t *testing.T) {
	t.Parallel()
	for target, want := range map[time.Duration]time.Duration{time.Second: 0, time.Minute: 0, time.Hour: time.Hour} {
		inBubble(t, func(ctx context.Context, t *testing.T, r *replica, leader, _ *manager) {
			service := nodeN(50).Bytes()
			revision := func(n uint64, grace time.Duration) *logv1.Operation {
				return &logv1.Operation{Op: &logv1.Operation_PutRevision{PutRevision: &modelv1.Revision{
					Service: service, Number: n, Template: &modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{StopGracePeriod: int64(grace)}},
				}}}
			}
			r.do(&logv1.Operation{Op: &logv1.Operation_PutService{PutService: &modelv1.Service{
				Id: service, Spec: &modelv1.ServiceSpec{Name: "db"}, Current: 1, Target: 2, LastRevision: 2,
			}}}, revision(1, time.Minute), revision(2, target))
			task := r.task(10, 1).GetId()
			a := leader.open(ctx, t, 1, opening(1))
			if got := a.nextAssignments().GetPut()[0].GetStopGrace(); got != 0 {
				t.Errorf("target %v: a wanted task gets %v, want 0", target, time.Duration(got))
			}
			r.do(&logv1.Operation{Op: &logv1.Operation_Decide{Decide: &logv1.Decide{Task: task, Desired: taskstate.Shutdown}}})
			if got := time.Duration(a.nextAssignments().GetPut()[0].GetStopGrace()); got != want {
				t.Errorf("target %v: got %v, want %v", target, got, want)
			}
		})
	}
}

func TestAManagerServesNoSessionsWhileItIsLeftBehind(t *testing.T) {
	t.Parallel()
	inBubble(t, func(ctx context.Context, t *testing.T, _ *replica, _, follower *manager) {
		ctx, stop := context.WithTimeout(ctx, 4*diskPoll)
		defer stop()
		wantEnd := func(a *agent) {
			t.Helper()
			got := a.until("the end", func(m *dispatchv1.SessionResponse) bool { return m.GetEnd() != nil || m.GetAssignments() != nil })
			if got.GetEnd().GetReason() != dispatchv1.SessionEnd_REASON_BEHIND || got.GetEnd().GetMessage() != hungDisk {
				t.Errorf("got %v, want the end of the session for the hung disk", got)
			}
		}
		a := follower.open(ctx, t, 1, opening(1))
		a.nextAssignments()
		follower.raft.leftBehind.Store(true)
		wantEnd(a)
		wantEnd(follower.open(ctx, t, 1, opening(2)))
		follower.raft.leftBehind.Store(false)
		follower.open(ctx, t, 1, opening(3)).nextAssignments()
	})
}
