package reconcile

import (
	"log/slog"
	"math"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/store"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func (tc *testCluster) drainForEver(n int) {
	tc.node(n, func(n *modelv1.Node) {
		n.Spec.Availability, n.LeaveBy = modelv1.Availability_AVAILABILITY_DRAIN, math.MaxInt64
	})
}

func constrained(constraint string) *modelv1.TaskTemplate {
	return &modelv1.TaskTemplate{Placement: &modelv1.Placement{Constraints: []string{constraint}}}
}

func TestAnUpdateThatToleratesARejectionEndsAndTriesAgain(t *testing.T) {
	t.Parallel()
	for name, mode := range map[string]func(*modelv1.Service){"global": makeGlobal, "replicated": func(*modelv1.Service) {}} {
		t.Run(name, func(t *testing.T) {
			runCluster(t, 3, func(t *testing.T, tc *testCluster, f *fakeAgents) {
				tc.create(1, 3, func(s *modelv1.Service, _ *modelv1.TaskTemplate) { mode(s); s.Spec.Update.MaxFailureRatio = 0.5 })
				f.settle(synctest.Wait)
				unlucky := slotOf(tc.tasks(1, running)[0])
				f.reject = func(t *store.Task) bool { return t.Revision == 2 && slotOf(t) == unlucky }
				tc.edit(1, &modelv1.TaskTemplate{Force: 1}, nil)
				f.settleFor(time.Minute)
				if u := tc.store.Snapshot().Service(serviceID(1)).GetUpdate(); !strings.HasPrefix(u.GetMessage(), "update completed, but 1 task has the former version") {
					t.Errorf("update %v, want that it has completed without one task", u)
				}
				tc.report(tc.tasks(1, runsRevision(1))[0], taskstate.Failed)
				f.settleFor(time.Minute)
				tc.wantTasks(1, "restarted with the revision that runs there", tc.tasks(1, runsRevision(1)))
				f.reject = nil
				f.settleFor(time.Minute)
				tc.wantTasks(3, "updated", tc.tasks(1, runsRevision(2)))
			})
		})
	}
}

func TestAnUpdateEndsADrainWhoseSuccessorsAreRejected(t *testing.T) {
	runCluster(t, 2, func(t *testing.T, tc *testCluster, f *fakeAgents) {
		tc.create(1, 1, nil)
		f.settle(synctest.Wait)
		f.reject = func(t *store.Task) bool { return t.Revision == 1 }
		tc.drainForEver(0)
		f.settleFor(20 * time.Second)
		tc.edit(1, &modelv1.TaskTemplate{Force: 1}, nil)
		f.settleFor(time.Minute)
		tc.wantTasks(1, "updated", tc.tasks(1, onNode(1, runsRevision(2))))
	})
}

func TestAPullThatHangsBlocksNoDrain(t *testing.T) {
	t.Parallel()
	for name, replicas := range map[string]uint64{"another task serves": 3, "the update replaces it": 2} {
		t.Run(name, func(t *testing.T) {
			runCluster(t, 3, func(_ *testing.T, tc *testCluster, f *fakeAgents) {
				f.hang = func(t *store.Task) bool { return t.Revision == 1 && t.Slot == 2 }
				tc.create(1, replicas, nil)
				f.settle(synctest.Wait)
				tc.drainForEver(0)
				if f.settleFor(time.Minute); replicas == 2 {
					tc.wantTasks(1, "serving as the last of several", tc.tasks(1, onNode(0, running)))
					tc.edit(1, &modelv1.TaskTemplate{Force: 1}, nil)
					f.settleFor(time.Minute)
				}
				tc.wantTasks(0, "on the drained node", tc.tasks(1, onNode(0, wanted)))
				tc.wantTasks(2, "running", tc.tasks(1, running))
			})
		})
	}
}

func TestASuccessorOfADrainLeavesItsRoomToATaskThatRestarts(t *testing.T) {
	runCluster(t, 2, func(_ *testing.T, tc *testCluster, f *fakeAgents) {
		tc.create(1, 2, func(_ *modelv1.Service, t *modelv1.TaskTemplate) {
			t.Placement = &modelv1.Placement{MaxReplicasPerNode: 1}
		})
		f.settle(synctest.Wait)
		tc.drainFor(0, time.Hour)
		f.settle(synctest.Wait)
		tc.report(tc.tasks(1, onNode(1, running))[0], taskstate.Failed)
		f.settleFor(time.Minute)
		tc.wantTasks(2, "running", tc.tasks(1, running))
	})
}

func TestTheRemovalOfACompromisedNodeStopsNoExclusiveTaskThatWaitsForItsSuccessor(t *testing.T) {
	runCluster(t, 3, func(t *testing.T, tc *testCluster, f *fakeAgents) {
		tc.createExclusive(1)
		tc.create(2, 1, func(s *modelv1.Service, t *modelv1.TaskTemplate) {
			s.Spec.Exclusive, t.Placement = true, constrained("node.hostname==dev02").GetPlacement()
		})
		f.settle(synctest.Wait)
		f.hang = func(t *store.Task) bool { return t.Revision == 2 }
		tc.edit(1, &modelv1.TaskTemplate{Force: 1}, nil)
		f.settle(synctest.Wait)
		c := proto.CloneOf(tc.store.Snapshot().Cluster())
		c.Condemnation = &modelv1.Condemnation{Nodes: []*modelv1.Condemned{{Node: nodeID(2).Bytes(), Remove: true}}}
		tc.write(&logv1.Operation{Op: &logv1.Operation_PutCluster{PutCluster: c}}, remove(store.KindNode, nodeID(2).Bytes()))
		f.hang = nil
		f.settleFor(time.Minute)
		tc.wantTasks(1, "serving while no successor can start", tc.tasks(1, runsRevision(1)))
		tc.endLeases(&logv1.LeaseEnded{ClusterVersion: tc.store.Snapshot().Cluster().GetMeta().GetVersion()})
		f.settleFor(time.Minute)
		tc.wantTasks(1, "updated", tc.tasks(1, runsRevision(2)))
	})
}

func TestAllSuccessorsOfALargeUpdateFindTheRoomOfTheirPredecessors(t *testing.T) {
	runCluster(t, 3, func(_ *testing.T, tc *testCluster, f *fakeAgents) {
		tc.giveMemory(3, maxSearches)
		tc.create(1, 3*maxSearches, func(s *modelv1.Service, t *modelv1.TaskTemplate) {
			s.Spec.Update.Parallelism, t.Reservations = 0, reserving(1).GetReservations()
		})
		f.settle(synctest.Wait)
		next := reserving(1)
		next.Force = 1
		tc.edit(1, next, nil)
		synctest.Wait()
		tc.wantTasks(3*maxSearches, "held on a node", tc.tasks(1, func(t *store.Task) bool { return t.Held() && !t.Node.IsZero() }))
	})
}

// BenchmarkARoundWithSuccessorsThatFindNoRoom plans 10,000 replicas on 1,000 nodes, before and in an update of all of them to a
// reservation that fits nowhere.
func BenchmarkARoundWithSuccessorsThatFindNoRoom(b *testing.B) {
	tc := newTestCluster(b)
	for n := range 1000 {
		tc.node(n, func(n *modelv1.Node) { n.Description.Resources = &modelv1.Resources{MemoryBytes: 1000} })
	}
	tc.create(1, 10_000, func(s *modelv1.Service, t *modelv1.TaskTemplate) {
		s.Spec.Update.Parallelism, t.Reservations = 0, reserving(1).GetReservations()
	})
	cfg := Config{Store: tc.store, DB: tc.db, Log: slog.New(slog.DiscardHandler)}
	round := func(b *testing.B) {
		w := newWatcher(tc.store)
		defer w.close()
		r := newRound(cfg, w.update(), w)
		r.services(w)
		if _, err := New(cfg).commit(b.Context(), w, r); err != nil {
			b.Fatal(err)
		}
	}
	for _, phase := range []string{"idle", "waiting"} {
		round(b)
		b.Run(phase, func(b *testing.B) {
			for b.Loop() {
				round(b)
			}
		})
		tc.edit(1, reserving(2000), nil)
	}
}
