package control

import (
	"context"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func (w *world) setAutoBalance(on bool) error {
	w.Helper()
	spec := proto.CloneOf(w.snapshot().Cluster().GetSpec())
	spec.AutoBalance = on
	_, err := w.UpdateCluster(w.Ctx(), &controlv1.UpdateClusterRequest{RequestId: newRequestID(), Spec: spec})
	return err
}

// runBalancer lets f run beside KeepBalanced, in a swarm of three nodes of which one has none of the six tasks of a service.
func runBalancer(t *testing.T, on bool, f func(*testing.T, *world), changes ...func(*controlv1.CreateServiceRequest)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 3)
		for n := range byte(3) {
			w.Observe(n+1, &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_READY})
		}
		w.SetAvailability("dev03", modelv1.Availability_AVAILABILITY_DRAIN)
		w.ThreeWebs(func(req *controlv1.CreateServiceRequest) {
			req.Spec.GetReplicated().Replicas = 6
			for _, change := range changes {
				change(req)
			}
		})
		w.Settle(nil)
		w.SetAvailability("dev03", modelv1.Availability_AVAILABILITY_ACTIVE)
		if err := w.setAutoBalance(on); err != nil {
			t.Fatal(err)
		}
		ctx, stop := context.WithCancel(t.Context())
		done := make(chan error, 1)
		go func() { done <- KeepBalanced(ctx, w.DB, slog.New(slog.DiscardHandler)) }()
		f(t, w)
		stop()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
}

func (w *world) wantMoves(when string, want int) {
	w.Helper()
	synctest.Wait()
	if got := len(w.View("web").GetService().GetMoves()); got != want {
		possible, err := w.BalanceServices(w.Ctx(), &controlv1.BalanceServicesRequest{DryRun: true})
		w.Errorf("%s: %d moves, want %d; possible: %v, %v", when, got, want, possible, err)
	}
}

func TestTheLeaderMovesNoTaskAwayFromTheFilesOfItsBindMount(t *testing.T) {
	t.Parallel()
	bind := func(req *controlv1.CreateServiceRequest) {
		req.Template.Container.Mounts = []*modelv1.Mount{{Type: modelv1.MountType_MOUNT_TYPE_BIND, Source: "/srv/web", Target: "/data"}}
	}
	runBalancer(t, true, func(_ *testing.T, w *world) {
		time.Sleep(time.Hour)
		w.wantMoves("in a calm swarm", 0)
	}, bind)
}

// TestANodeWhereAMovedTaskFailedGetsNoOtherForAnHour: otherwise each try would interrupt a task that works.
func TestANodeWhereAMovedTaskFailedGetsNoOtherForAnHour(t *testing.T) {
	t.Parallel()
	runBalancer(t, true, func(t *testing.T, w *world) {
		time.Sleep(16 * time.Minute)
		w.wantMoves("in a calm swarm", 1)
		w.RunFor(time.Minute, func(t *store.Task) string {
			if t.Node == num(3) {
				return "task: non-zero exit (1)"
			}
			return ""
		})
		if u := w.View("web").GetService().GetUpdate(); u.GetState() != modelv1.UpdateState_UPDATE_STATE_COMPLETED {
			t.Errorf("update %v, want that the move has ended", u)
		}
		time.Sleep(50 * time.Minute)
		w.wantMoves("50 minutes after the failure", 0)
		time.Sleep(40 * time.Minute) // log time can be slower by a tenth
		w.wantMoves("90 minutes after the failure", 1)
	})
}

// TestTheLeaderBalancesACalmSwarm lets the leader look at a service whose tasks run on two of three nodes.
func TestTheLeaderBalancesACalmSwarm(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name   string
		on     bool
		change func(*world) // after 8 minutes
		after  time.Duration
		moves  int
	}{
		{name: "off by default", after: time.Hour},
		{name: "tasks that have just started stay", on: true, after: 9 * time.Minute},
		{name: "one task moves", on: true, after: 16 * time.Minute, moves: 1},
		{name: "a lost node delays the moves", on: true, after: 16 * time.Minute, change: func(w *world) { w.MarkDown(1, w.snapshot().Now().UnixNano()) }},
		{name: "a node gets no task in the first minutes after it has connected", on: true, after: 12 * time.Minute, change: func(w *world) {
			w.Observe(3, &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_UNKNOWN})
			time.Sleep(time.Minute)
			w.Observe(3, &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_READY})
		}},
		{name: "an update delays the moves", on: true, after: 16 * time.Minute, change: func(w *world) {
			if err := w.Update("web", func(req *controlv1.UpdateServiceRequest) { req.Template.Container.Image = "alpine:2" }); err != nil {
				w.Fatal(err)
			}
		}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			runBalancer(t, tt.on, func(_ *testing.T, w *world) {
				time.Sleep(8 * time.Minute)
				if tt.change != nil {
					tt.change(w)
				}
				time.Sleep(tt.after - 8*time.Minute)
				w.wantMoves("then", tt.moves)
			})
		})
	}
}
