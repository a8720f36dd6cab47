package control

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// database returns a request that creates an exclusive service.
func database() *controlv1.CreateServiceRequest {
	req := web()
	req.Spec = &modelv1.ServiceSpec{Name: "db", Exclusive: true}
	return req
}

func (w *world) endLeases(node byte) {
	w.Helper()
	w.Do(&logv1.Operation{Op: &logv1.Operation_LeaseEnded{LeaseEnded: &logv1.LeaseEnded{Node: num(node).Bytes()}}})
}

func TestInvalidExclusiveServicesAreRefused(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 3)
	const startFirst = modelv1.UpdateOrder_UPDATE_ORDER_START_FIRST
	for name, tt := range map[string]struct {
		want   string
		change func(*modelv1.ServiceSpec)
	}{
		"global": {"exclusive: want mode replicated", func(s *modelv1.ServiceSpec) { s.Mode = &modelv1.ServiceSpec_Global{Global: &modelv1.Global{}} }},
		"job": {"exclusive: want mode replicated", func(s *modelv1.ServiceSpec) {
			s.Mode = &modelv1.ServiceSpec_ReplicatedJob{ReplicatedJob: &modelv1.ReplicatedJob{Completions: 1}}
		}},
		"update":   {"order start-first", func(s *modelv1.ServiceSpec) { s.Update = &modelv1.UpdateConfig{Order: startFirst} }},
		"rollback": {"order start-first", func(s *modelv1.ServiceSpec) { s.Rollback = &modelv1.UpdateConfig{Order: startFirst} }},
	} {
		req := database()
		tt.change(req.Spec)
		if _, err := w.CreateService(w.Ctx(), req); !errdefs.IsInvalidArgument(err) || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%s: got error %v, want InvalidArgument with %q", name, err, tt.want)
		}
	}
	w.Create(database())
	err := w.Update("db", func(q *controlv1.UpdateServiceRequest) { q.Spec.Exclusive = false })
	w.WantRefusal(err, errdefs.IsNotImplemented, "remove service db and create it again", "")
}

func TestFewManagersCauseAWarning(t *testing.T) {
	t.Parallel()
	for managers, want := range map[byte]string{1: "the loss of the only manager stops those of service db", 2: "the loss of one of the two managers", 3: ""} {
		w := newWorld(t, managers)
		resp, err := w.CreateService(w.Ctx(), database())
		if err != nil {
			t.Fatal(err)
		}
		if got := strings.Join(resp.GetWarnings(), "\n"); want == "" && got != "" || !strings.Contains(got, want) {
			t.Errorf("%d managers: warnings %q, want %q", managers, got, want)
		}
	}
}

func TestTwoManagersGetTheAdviceToUseAWitness(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 2)
	w.Node(4, worker)
	w.Observe(4, &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_READY})
	resp, err := w.CreateService(w.Ctx(), database())
	if err != nil || !strings.Contains(strings.Join(resp.GetWarnings(), "\n"), "ctl node promote --witness dev04") {
		t.Errorf("warnings %q, %v; want the command for a witness", resp.GetWarnings(), err)
	}
}

// TestAHeldSlotShowsWhenItsSuccessorStarts: 17 s after the last heartbeat.
func TestAHeldSlotShowsWhenItsSuccessorStarts(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 3)
		w.Node(4, worker)
		w.Task(50, w.Create(database()), 1, 4, taskstate.Running)
		w.MarkDown(4, w.snapshot().Now().Add(-13*time.Second-time.Millisecond).UnixNano())
		resp, err := w.ListTasks(w.Ctx(), &controlv1.ListTasksRequest{Filter: &controlv1.Filter{Services: []string{"db"}}})
		if err != nil || len(resp.GetTasks()) != 1 {
			t.Fatal(resp, err)
		}
		if got, want := resp.GetTasks()[0].GetTask().GetReason(), "node dev04 is down; db is exclusive: successor in 3 seconds"; got != want {
			t.Errorf("reason %q, want %q", got, want)
		}
		why, err := w.Explain(w.Ctx(), &controlv1.ExplainRequest{Ref: "db"})
		if err != nil || !strings.Contains(why.String(), "surely ended, in 3 seconds at the earliest") {
			t.Errorf("explanation %v, %v; want when the next task starts", why, err)
		}
		_, err = w.RemoveNode(w.Ctx(), &controlv1.RemoveNodeRequest{RequestId: newRequestID(), Ref: "dev04", Force: true})
		w.WantRefusal(err, errdefs.IsFailedPrecondition, "the container of task db.1 may still run there", "try again in 3 seconds")
		w.endLeases(4)
		if resp, err = w.ListTasks(w.Ctx(), &controlv1.ListTasksRequest{}); err != nil || resp.GetTasks()[0].GetTask().GetReason() != "" {
			t.Errorf("after the end of the leases: %v, %v; want no reason", resp, err)
		}
	})
}

func TestANodeWithAnExclusiveContainerStays(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 3)
	w.Node(4, worker)
	w.Task(50, w.Create(database()), 1, 4, taskstate.Running)
	remove := func() error {
		_, err := w.RemoveNode(w.Ctx(), &controlv1.RemoveNodeRequest{RequestId: newRequestID(), Ref: "dev04", Force: true})
		return err
	}
	w.WantRefusal(remove(), errdefs.IsFailedPrecondition, "the container of task db.1 may still run there", "--availability drain dev04")
	w.MarkDown(4, 1)
	w.WantRefusal(remove(), errdefs.IsFailedPrecondition, "the container of task db.1 may still run there", "try again")
	w.endLeases(4)
	if err := remove(); err != nil {
		t.Errorf("removing the node after its leases have ended: %v", err)
	}
}

// TestTheNameOfAnExclusiveServiceIsFreeAfterItsContainers: otherwise its successor could start at once.
func TestTheNameOfAnExclusiveServiceIsFreeAfterItsContainers(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 3)
	x := w.Create(database())
	if _, err := w.RemoveService(w.Ctx(), &controlv1.RemoveServiceRequest{RequestId: newRequestID(), Ref: "db"}); err != nil {
		t.Fatal(err)
	}
	_, err := w.CreateService(w.Ctx(), database())
	w.WantRefusal(err, errdefs.IsAlreadyExists, "the exclusive service db is being removed", "try again")
	w.Do(&logv1.Operation{Op: &logv1.Operation_Delete{Delete: &logv1.Delete{Kind: logv1.Kind_KIND_SERVICE, Key: x.Bytes()}}})
	if next := w.Create(database()); next == x || next == (id.ID{}) {
		t.Errorf("the next service has the id %v", next)
	}
}

func TestTheExclusiveGracePeriodIsLimited(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	for grace, valid := range map[time.Duration]bool{time.Millisecond: false, 100 * time.Millisecond: true, time.Hour: true, 2 * time.Hour: false, -1: false} {
		_, err := w.UpdateCluster(w.Ctx(), &controlv1.UpdateClusterRequest{RequestId: newRequestID(), Spec: &modelv1.ClusterSpec{ExclusiveGrace: int64(grace)}})
		if (err == nil) != valid || err != nil && !strings.Contains(err.Error(), "exclusive grace") {
			t.Errorf("exclusive grace %v: %v, want it to be valid: %t", grace, err, valid)
		}
	}
}
