package reconcile

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func (tc *testCluster) setAvailability(n int, a modelv1.Availability) {
	tc.node(n, func(n *modelv1.Node) { n.Spec.Availability = a })
}

// createOnFirstNode creates service 1 in a cluster of two nodes, with all tasks on node 0.
func (tc *testCluster) createOnFirstNode(f *fakeAgents, replicas uint64, change func(*modelv1.Service, *modelv1.TaskTemplate)) {
	tc.setAvailability(1, modelv1.Availability_AVAILABILITY_PAUSE)
	tc.create(1, replicas, change)
	f.settleFor(time.Minute)
	tc.setAvailability(1, modelv1.Availability_AVAILABILITY_ACTIVE)
}

// fewestRunning lets the agents act for d, and returns the fewest tasks of service 1 that ran at any step.
func (f *fakeAgents) fewestRunning(d time.Duration) int {
	fewest := len(f.w.tasks(1, running))
	for ; d > 0; d -= time.Second {
		for acted := true; acted; acted = f.step() {
			synctest.Wait()
			fewest = min(fewest, len(f.w.tasks(1, running)))
		}
		time.Sleep(time.Second)
	}
	synctest.Wait()
	return fewest
}

func monitoring(d time.Duration) func(*modelv1.Service, *modelv1.TaskTemplate) {
	return func(s *modelv1.Service, _ *modelv1.TaskTemplate) {
		s.Spec.Update.Wait, s.Spec.Update.Monitor = modelv1.UpdateWait_UPDATE_WAIT_MONITORED, int64(d)
	}
}

func TestARollbackPassesAReplicaWithoutANode(t *testing.T) {
	runCluster(t, 3, func(t *testing.T, tc *testCluster, f *fakeAgents) {
		onePerNode := &modelv1.Placement{MaxReplicasPerNode: 1}
		tc.create(1, 3, func(s *modelv1.Service, t *modelv1.TaskTemplate) {
			monitoring(30*time.Second)(s, t)
			t.Placement = onePerNode
		})
		f.settle(synctest.Wait)
		tc.drainFor(2, 0)
		f.settleFor(time.Minute)
		tc.edit(1, &modelv1.TaskTemplate{Force: 1, Placement: onePerNode}, nil)
		f.settleFor(10 * time.Second)
		tc.wantTasks(1, "updated", tc.tasks(1, runsRevision(2)))
		tc.rollBack()
		f.settleFor(time.Hour)
		tc.wantTasks(0, "of the bad version an hour after the rollback", tc.tasks(1, runsRevision(2)))
	})
}

func TestADrainKeepsTheMonitoringOfAnUpdate(t *testing.T) {
	t.Parallel()
	for _, drains := range []bool{false, true} {
		t.Run(fmt.Sprint("drain ", drains), func(t *testing.T) {
			runCluster(t, 3, func(t *testing.T, tc *testCluster, f *fakeAgents) {
				tc.create(1, 2, monitoring(30*time.Second))
				f.settleFor(time.Minute)
				f.crash = func(t *store.Task) bool {
					return t.Revision == 2 && t.RanAt != 0 && time.Since(time.Unix(0, t.RanAt)) >= 20*time.Second
				}
				tc.edit(1, &modelv1.TaskTemplate{Force: 1}, nil)
				f.settleFor(5 * time.Second)
				if drains {
					tc.drainFor(int(tc.tasks(1, runsRevision(2))[0].Node[15]), 2*time.Minute)
				}
				if f.fewestRunning(time.Minute) == 0 {
					t.Error("at times no task runs")
				}
				tc.wantTasks(1, "of the old version in the paused update", tc.tasks(1, runsRevision(1)))
			})
		})
	}
}

func TestADrainPassesTheSlowPullOfAnUpdate(t *testing.T) {
	t.Parallel()
	for _, drainsFirst := range []bool{true, false} {
		t.Run(fmt.Sprint("drain first ", drainsFirst), func(t *testing.T) {
			runCluster(t, 2, func(t *testing.T, tc *testCluster, f *fakeAgents) {
				tc.createOnFirstNode(f, 2, nil)
				f.hang = func(t *store.Task) bool { return t.Revision == 2 }
				if drainsFirst {
					tc.drainFor(0, 2*time.Minute)
				}
				tc.edit(1, &modelv1.TaskTemplate{Force: 1}, nil)
				if f.settle(synctest.Wait); !drainsFirst {
					tc.drainFor(0, 2*time.Minute)
				}
				f.settleFor(110 * time.Second)
				tc.wantTasks(0, "on the drained node shortly before the deadline", tc.tasks(1, onNode(0, running)))
				if f.fewestRunning(time.Minute) == 0 {
					t.Error("both replicas stop at once")
				}
			})
		})
	}
}

func TestADrainWaitsForTheSuccessorThatAnUpdatePreparesElsewhere(t *testing.T) {
	runCluster(t, 2, func(t *testing.T, tc *testCluster, f *fakeAgents) {
		tc.create(1, 2, func(_ *modelv1.Service, t *modelv1.TaskTemplate) {
			t.Placement = constrained("node.hostname==dev00").GetPlacement()
		})
		f.settleFor(time.Minute)
		pulled := time.Now().Add(20 * time.Second)
		f.hang = func(*store.Task) bool { return time.Now().Before(pulled) }
		tc.edit(1, constrained("node.hostname==dev01"), nil)
		f.settle(synctest.Wait)
		tc.drainFor(0, 2*time.Minute)
		f.settleFor(10 * time.Second)
		tc.wantTasks(2, "serving during the pull", tc.tasks(1, running))
	})
}

func TestASlotWithoutRoomDelaysNoOtherInADrain(t *testing.T) {
	runCluster(t, 2, func(t *testing.T, tc *testCluster, f *fakeAgents) {
		tc.giveMemory(1, 10)
		tc.describe(1, func(d *modelv1.NodeDescription) { d.Resources = &modelv1.Resources{MemoryBytes: 4} })
		tc.createOnFirstNode(f, 2, func(s *modelv1.Service, t *modelv1.TaskTemplate) {
			monitoring(5*time.Second)(s, t)
			t.Reservations = reserving(2).GetReservations()
		})
		tc.edit(1, reserving(6), nil)
		f.settle(synctest.Wait)
		tc.report(tc.tasks(1, runsRevision(2))[0], taskstate.Failed) // pauses the update
		f.settleFor(time.Minute)
		tc.drainFor(0, 2*time.Minute)
		f.settleFor(110 * time.Second)
		tc.wantTasks(1, "moved to the node that has room for it", tc.tasks(1, onNode(1, runsRevision(1))))
		if f.fewestRunning(time.Minute) == 0 {
			t.Error("both replicas stop at once")
		}
	})
}

func TestADrainUsesTheRevisionThatFindsRoom(t *testing.T) {
	runCluster(t, 2, func(t *testing.T, tc *testCluster, f *fakeAgents) {
		tc.giveMemory(1, 8)
		tc.describe(1, func(d *modelv1.NodeDescription) { d.Resources = &modelv1.Resources{MemoryBytes: 4} })
		tc.createOnFirstNode(f, 2, func(_ *modelv1.Service, t *modelv1.TaskTemplate) { t.Reservations = reserving(2).GetReservations() })
		tc.edit(1, reserving(5), nil)
		f.settleFor(time.Minute)
		tc.wantTasks(1, "waiting for room in the update", tc.tasks(1, runsRevision(1)))
		tc.drainFor(0, 2*time.Minute)
		f.settleFor(time.Hour)
		tc.wantTasks(1, "running an hour after the drain", tc.tasks(1, running))
	})
}

func TestADrainAndAnUpdateWithoutPreparationShareTheParallelism(t *testing.T) {
	runCluster(t, 3, func(t *testing.T, tc *testCluster, f *fakeAgents) {
		tc.create(1, 3, func(s *modelv1.Service, t *modelv1.TaskTemplate) {
			monitoring(5*time.Second)(s, t)
			s.Spec.Update.NoPrepare = true
		})
		f.settleFor(time.Minute)
		tc.edit(1, &modelv1.TaskTemplate{Force: 1}, nil)
		f.settle(synctest.Wait)
		tc.drainFor(int(tc.tasks(1, runsRevision(1))[0].Node[15]), 2*time.Minute)
		if n := f.fewestRunning(time.Minute); n < 2 {
			t.Errorf("only %d of 3 tasks run at parallelism 1", n)
		}
	})
}

func TestAGlobalServiceReturnsToANodeWhileItsUpdateFindsNoRoom(t *testing.T) {
	runCluster(t, 2, func(_ *testing.T, tc *testCluster, f *fakeAgents) {
		tc.giveMemory(2, 10)
		tc.create(1, 0, func(s *modelv1.Service, _ *modelv1.TaskTemplate) { makeGlobal(s) })
		f.settleFor(time.Minute)
		tc.edit(1, reserving(20), nil)
		f.settleFor(time.Minute)
		tc.drainFor(0, 2*time.Minute)
		f.settleFor(time.Minute)
		tc.setAvailability(0, modelv1.Availability_AVAILABILITY_ACTIVE)
		f.settleFor(time.Hour)
		tc.wantTasks(2, "running after the drain", tc.tasks(1, running))
	})
}
