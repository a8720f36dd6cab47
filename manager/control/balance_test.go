package control

import (
	"strings"
	"testing"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// createUneven creates a service with two tasks on dev01, one on dev02 and none on dev03.
func (w *world) createUneven(req *controlv1.CreateServiceRequest) {
	w.Helper()
	req.Spec.Mode = &modelv1.ServiceSpec_Replicated{Replicated: &modelv1.Replicated{Replicas: 3}}
	service := w.Create(req)
	w.Task(21, service, 1, 1, taskstate.Running)
	w.Task(22, service, 2, 1, taskstate.Running)
	w.Task(23, service, 3, 2, taskstate.Running)
}

// unevenWorld returns a swarm with such a service web.
func unevenWorld(t *testing.T) *world {
	t.Helper()
	w := newWorld(t, 3)
	w.createUneven(web())
	return w
}

func TestBalanceServicesStartsTheMovesThatADryRunShows(t *testing.T) {
	t.Parallel()
	w := unevenWorld(t)
	before := w.snapshot().Index()
	shown, err := w.BalanceServices(w.Ctx(), &controlv1.BalanceServicesRequest{DryRun: true})
	if err != nil {
		t.Fatal(err)
	}
	want := &controlv1.TaskMoveView{Service: w.View("web").GetService().GetId(), ServiceName: "web", Task: num(22).Bytes(), Slot: 2,
		From: num(1).Bytes(), FromName: "dev01", FromTasks: 2, To: num(3).Bytes(), ToName: "dev03"}
	if len(shown.GetMoves()) != 1 || !proto.Equal(shown.GetMoves()[0], want) || shown.GetTasks() != 3 || w.snapshot().Index() != before {
		t.Errorf("dry run shows %v and wrote %d entries, want the move %v and no entry", shown, w.snapshot().Index()-before, want)
	}

	req := &controlv1.BalanceServicesRequest{RequestId: newRequestID(), Services: []string{"web", "web"}}
	for _, attempt := range []string{"first", "repeated"} {
		started, err := w.BalanceServices(w.Ctx(), req)
		if err != nil || len(started.GetMoves()) != 1 || !proto.Equal(started.GetMoves()[0], want) {
			t.Fatalf("%s request: %v, %v; want the same move", attempt, started, err)
		}
		svc := w.View("web").GetService()
		if svc.GetMeta().GetVersion() != started.GetVersion() || svc.GetUpdate().GetState() != modelv1.UpdateState_UPDATE_STATE_UPDATING || len(svc.GetMoves()) != 1 {
			t.Errorf("%s request: service %v, want version %d with one move", attempt, svc, started.GetVersion())
		}
	}
	again, err := w.BalanceServices(w.Ctx(), &controlv1.BalanceServicesRequest{RequestId: newRequestID()})
	if err != nil || len(again.GetMoves()) > 0 || len(again.GetSkipped()) != 1 || again.GetSkipped()[0].GetReason() != "it is being updated" {
		t.Errorf("request during the moves: %v, %v; want that the service is skipped", again, err)
	}
	if _, err := w.BalanceServices(w.Ctx(), &controlv1.BalanceServicesRequest{RequestId: newRequestID(), Services: []string{"db"}}); !errdefs.IsNotFound(err) {
		t.Errorf("unknown service: %v, want NotFound", err)
	}
}

func TestBalanceServicesShowsHowServicesReplaceTheirTasks(t *testing.T) {
	t.Parallel()
	for parallelism, want := range map[uint64]uint64{0: 2, 1: 1, 2: 2, 7: 2} {
		w := newWorld(t, 3)
		req := web()
		req.Spec.Update = &modelv1.UpdateConfig{Parallelism: parallelism, Order: modelv1.UpdateOrder_UPDATE_ORDER_START_FIRST}
		req.Spec.Mode = &modelv1.ServiceSpec_Replicated{Replicated: &modelv1.Replicated{Replicas: 4}}
		service := w.Create(req)
		for n := range byte(4) {
			w.Task(21+n, service, uint64(n)+1, 1, taskstate.Running)
		}
		shown, err := w.BalanceServices(w.Ctx(), &controlv1.BalanceServicesRequest{DryRun: true})
		if err != nil || len(shown.GetMoves()) != 2 {
			t.Fatalf("dry run: %v, %v; want two moves", shown, err)
		}
		if got, want := shown.GetServices(), (&controlv1.MovedService{Name: "web", AtOnce: want, StartFirst: true}); len(got) != 1 || !proto.Equal(got[0], want) {
			t.Errorf("with parallelism %d: %v, want %v", parallelism, got, want)
		}
	}
}

// TestExclusiveServicesMoveOnlyIfTheyAreNamed: a move interrupts them.
func TestExclusiveServicesMoveOnlyIfTheyAreNamed(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 3)
	for n := range byte(3) {
		w.Observe(n+1, &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_READY})
	}
	w.createUneven(database())
	resp, err := w.BalanceServices(w.Ctx(), &controlv1.BalanceServicesRequest{DryRun: true})
	if err != nil || len(resp.GetMoves()) > 0 || len(resp.GetSkipped()) != 1 || resp.GetSkipped()[0].GetReason() != "it is exclusive, and moves only if you name it" {
		t.Errorf("all services: %v, %v; want no move, and the reason", resp, err)
	}
	resp, err = w.BalanceServices(w.Ctx(), &controlv1.BalanceServicesRequest{RequestId: newRequestID(), Services: []string{"db"}})
	if err != nil || len(resp.GetMoves()) != 1 || len(resp.GetSkipped()) > 0 {
		t.Errorf("the named service: %v, %v; want one move", resp, err)
	}
}

// TestServicesThatWriteToABindMountMoveOnlyIfTheyAreNamed: a database would start empty on its next node.
func TestServicesThatWriteToABindMountMoveOnlyIfTheyAreNamed(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		readOnly       bool
		names          []string
		moves, skipped int
	}{
		{moves: 0, skipped: 1},
		{names: []string{"web"}, moves: 1},
		{readOnly: true, moves: 1},
	} {
		w, req := newWorld(t, 3), web()
		for n := range byte(3) {
			w.Observe(n+1, &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_READY})
		}
		req.Template.Container.Mounts = []*modelv1.Mount{{Type: modelv1.MountType_MOUNT_TYPE_BIND, Source: "/srv/web", Target: "/data", ReadOnly: tt.readOnly}}
		w.createUneven(req)
		resp, err := w.BalanceServices(w.Ctx(), &controlv1.BalanceServicesRequest{RequestId: newRequestID(), Services: tt.names})
		if err != nil || len(resp.GetMoves()) != tt.moves || len(resp.GetSkipped()) != tt.skipped {
			t.Errorf("%+v: %v, %v", tt, resp, err)
		}
		for _, s := range resp.GetSkipped() {
			if !strings.Contains(s.GetReason(), "bind mount") {
				t.Errorf("%+v: reason %q, want the bind mount", tt, s.GetReason())
			}
		}
	}
}

func TestBalanceServicesStartsAtMostTheGivenNumberOfMoves(t *testing.T) {
	t.Parallel()
	w := unevenWorld(t)
	service := id.Of(w.View("web").GetService().GetId())
	for x := range byte(3) {
		w.Task(31+x, service, uint64(4+x), 1, taskstate.Running)
	}
	resp, err := w.BalanceServices(w.Ctx(), &controlv1.BalanceServicesRequest{RequestId: newRequestID(), MaxMoves: 1})
	if err != nil || len(resp.GetMoves()) != 1 || resp.GetRemaining() != 2 || len(w.View("web").GetService().GetMoves()) != 1 {
		t.Errorf("%v, %v; want one move, and 2 that remain", resp, err)
	}
}

func TestBalanceServicesReportsTheMovesThatDoNotFit(t *testing.T) {
	t.Parallel()
	w := unevenWorld(t)
	service := w.View("web").GetService().GetId()
	resp := &controlv1.BalanceServicesResponse{}
	for range maxServiceMoves + 7 {
		resp.Moves = append(resp.Moves, &controlv1.TaskMoveView{Service: service, Task: num(22).Bytes(), To: num(3).Bytes()})
	}
	if _, err := w.DB.Update(t.Context(), nil, func(tx *store.Tx) error { return startMoves(tx, resp) }); err != nil {
		t.Fatal(err)
	}
	if started := len(w.View("web").GetService().GetMoves()); started != maxServiceMoves || len(resp.GetMoves()) != started || resp.GetRemaining() != 7 {
		t.Errorf("%d moves started, %d in the response, %d remain; want %d, %d and 7", started, len(resp.GetMoves()), resp.GetRemaining(), maxServiceMoves, maxServiceMoves)
	}
}

func TestTheMovesOfAFewLargeServicesDoNotFitIntoOneEntry(t *testing.T) {
	t.Parallel()
	w := unevenWorld(t)
	resp := &controlv1.BalanceServicesResponse{}
	for _, name := range []string{"a", "b", "c"} {
		req := web()
		req.Spec.Name, req.Spec.Ports = name, nil
		w.Create(req)
		svc := proto.CloneOf(w.View(name).GetService())
		svc.Spec.Labels = map[string]string{"large": strings.Repeat("x", maxMovedBytes*2/5)}
		w.Do(&logv1.Operation{Op: &logv1.Operation_PutService{PutService: svc}})
		resp.Moves = append(resp.Moves, &controlv1.TaskMoveView{Service: svc.GetId(), Task: num(22).Bytes(), To: num(3).Bytes()})
	}
	if _, err := w.DB.Update(t.Context(), nil, func(tx *store.Tx) error { return startMoves(tx, resp) }); err != nil {
		t.Fatal(err)
	}
	if last := w.View("c").GetService().GetMoves(); len(resp.GetMoves()) != 2 || resp.GetRemaining() != 1 || len(last) > 0 {
		t.Errorf("%d moves started, %d remain, and the last service has %d; want 2, 1 and none", len(resp.GetMoves()), resp.GetRemaining(), len(last))
	}
}
