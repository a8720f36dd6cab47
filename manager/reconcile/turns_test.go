package reconcile

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/orchestrate"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// createLike creates service 1 with the default pace and the given template.
func (tc *testCluster) createLike(replicas uint64, like *modelv1.TaskTemplate) {
	tc.create(1, replicas, func(s *modelv1.Service, t *modelv1.TaskTemplate) {
		monitoring(5*time.Second)(s, t)
		t.Placement, t.Reservations, t.HostPorts = like.GetPlacement(), like.GetReservations(), like.GetHostPorts()
	})
}

// rollBack rolls back service 1.
func (tc *testCluster) rollBack() {
	tc.edit(1, nil, func(s *modelv1.Service) {
		if err := orchestrate.RollBack(s, time.Now().UnixNano()); err != nil {
			tc.t.Fatal(err)
		}
	})
}

func (f *fakeAgents) loseNode(n int) {
	f.up[n] = false
	f.w.setNodeState(n, modelv1.NodeState_NODE_STATE_DOWN)
}

// crashesSoon lets the tasks of revision 2 fail within the default monitoring time.
func crashesSoon(t *store.Task) bool {
	return t.Revision == 2 && t.RanAt != 0 && time.Since(time.Unix(0, t.RanAt)) >= 3*time.Second
}

func TestADrainWithoutRoomBlocksNoUpdate(t *testing.T) {
	runCluster(t, 4, func(_ *testing.T, tc *testCluster, f *fakeAgents) {
		tc.createLike(4, portTemplate(0))
		f.settleFor(time.Minute)
		tc.drainForEver(0)
		f.settleFor(time.Minute)
		tc.edit(1, portTemplate(1), nil)
		f.settleFor(time.Hour)
		tc.wantTasks(3, "updated on the active nodes after an hour", tc.tasks(1, runsRevision(2)))
	})
}

func TestADrainWithoutRoomBlocksNoRollback(t *testing.T) {
	runCluster(t, 4, func(_ *testing.T, tc *testCluster, f *fakeAgents) {
		tc.createLike(4, portTemplate(0))
		f.settleFor(time.Minute)
		tc.edit(1, portTemplate(1), nil)
		f.settleFor(time.Minute)
		tc.drainForEver(0)
		f.settleFor(time.Minute)
		tc.rollBack()
		f.settleFor(time.Hour)
		tc.wantTasks(3, "rolled back on the active nodes after an hour", tc.tasks(1, runsRevision(1)))
	})
}

func TestTheLastServingTaskOfADrainLeavesTheTurnToAVacantSlot(t *testing.T) {
	runCluster(t, 2, func(_ *testing.T, tc *testCluster, f *fakeAgents) {
		tc.createLike(2, constrained("node.hostname==dev00"))
		f.settleFor(time.Minute)
		f.hang = func(*store.Task) bool { return true }
		tc.edit(1, constrained("node.hostname==dev01"), nil)
		f.settle(synctest.Wait)
		tc.drainForEver(0)
		f.settle(synctest.Wait)
		tc.report(tc.tasks(1, running)[1], taskstate.Failed)
		f.settle(synctest.Wait)
		f.hang = nil // the pull ends within the restart delay
		f.settleFor(time.Hour)
		tc.wantTasks(2, "on the empty node after an hour", tc.tasks(1, onNode(1, running)))
	})
}

func TestSlotsWithoutANodeKeepTheirRevisionUntilTheProof(t *testing.T) {
	runCluster(t, 2, func(_ *testing.T, tc *testCluster, f *fakeAgents) {
		tc.createLike(3, constrained("node.hostname==dev00"))
		f.settleFor(time.Minute)
		tc.drainFor(0, 2*time.Minute)
		f.settleFor(time.Minute)
		f.crash = crashesSoon
		broken := constrained("node.hostname==dev00")
		broken.Force = 1
		tc.edit(1, broken, nil)
		f.settleFor(time.Minute)
		tc.setAvailability(0, modelv1.Availability_AVAILABILITY_ACTIVE)
		f.settleFor(time.Minute)
		tc.wantTasks(2, "of the old version in the paused update", tc.tasks(1, runsRevision(1)))
	})
}

func TestAnUpdatePassesTheSlotThatLosesItsNodeInTheFirstTurn(t *testing.T) {
	runCluster(t, 3, func(_ *testing.T, tc *testCluster, f *fakeAgents) {
		tc.createLike(3, portTemplate(0))
		f.settleFor(time.Minute)
		f.hang = func(*store.Task) bool { return true }
		tc.edit(1, portTemplate(1), nil)
		f.settle(synctest.Wait)
		f.loseNode(int(tc.tasks(1, (*store.Task).Held)[0].Node[15]))
		f.hang = nil
		f.settleFor(time.Hour)
		tc.wantTasks(2, "updated on the other nodes after an hour", tc.tasks(1, runsRevision(2)))
	})
}

func TestADrainGivesNoSecondSlotATargetWithoutProof(t *testing.T) {
	runCluster(t, 2, func(_ *testing.T, tc *testCluster, f *fakeAgents) {
		tc.giveMemory(2, 10)
		tc.createLike(2, reserving(6))
		f.settleFor(time.Minute)
		second := int(tc.tasks(1, running)[1].Node[15])
		tc.drainFor(second, 2*time.Minute)
		f.settleFor(10 * time.Second)
		f.crash = crashesSoon
		tc.edit(1, reserving(2), nil)
		f.settleFor(30 * time.Second)
		tc.wantTasks(1, "of the old version in the paused update", tc.tasks(1, runsRevision(1)))
	})
}

func TestADrainKeepsTheDelayOfItsService(t *testing.T) {
	runCluster(t, 2, func(_ *testing.T, tc *testCluster, f *fakeAgents) {
		tc.createOnFirstNode(f, 4, func(s *modelv1.Service, _ *modelv1.TaskTemplate) { s.Spec.Update.Delay = int64(time.Minute) })
		f.hang = func(*store.Task) bool { return true } // the first pull takes a second
		tc.drainFor(0, time.Hour)
		f.settleFor(time.Second)
		f.hang = nil
		f.settleFor(10 * time.Second)
		tc.wantTasks(1, "moved within the first delay", tc.tasks(1, onNode(1, running)))
	})
}

func TestASlotStaysInterruptedIfADrainTakesItsNewTask(t *testing.T) {
	runCluster(t, 2, func(_ *testing.T, tc *testCluster, f *fakeAgents) {
		tc.createOnFirstNode(f, 3, monitoring(5*time.Second))
		f.settleFor(time.Minute)
		tc.edit(1, constrained("node.hostname==dev00"), nil)
		synctest.Wait()
		tc.report(tc.tasks(1, (*store.Task).Held)[0], taskstate.Ready)
		synctest.Wait() // the first task is being stopped
		f.hang = func(t *store.Task) bool { return t.Slot == 1 }
		tc.drainForEver(0)
		f.settleFor(time.Minute)
		tc.wantTasks(2, "left on the drained node while the first slot is empty", tc.tasks(1, onNode(0, running)))
		f.hang = nil
		f.settleFor(time.Minute)
		tc.wantTasks(3, "moved", tc.tasks(1, onNode(1, running)))
	})
}

func TestAGlobalUpdatePassesANodeWithoutRoomForBothTasks(t *testing.T) {
	runCluster(t, 3, func(t *testing.T, tc *testCluster, f *fakeAgents) {
		tc.giveMemory(3, 10)
		tc.giveMemory(1, 5)
		tc.create(1, 0, func(s *modelv1.Service, t *modelv1.TaskTemplate) {
			makeGlobal(s)
			s.Spec.Update.Order, t.Reservations = modelv1.UpdateOrder_UPDATE_ORDER_START_FIRST, reserving(4).GetReservations()
		})
		f.settleFor(time.Minute)
		tc.edit(1, reserving(3), nil)
		f.settleFor(time.Minute)
		tc.wantTasks(2, "updated", tc.tasks(1, runsRevision(2)))
		tc.wantTasks(1, "serving on the small node", tc.tasks(1, onNode(0, running)))
		if s := tc.store.Snapshot().Service(serviceID(1)); s.GetCurrent() != 2 || !strings.HasPrefix(s.GetRefusal(), "dev00 gets no new task") {
			t.Errorf("update %v with the refusal %q, want that it has completed and names dev00", s.GetUpdate(), s.GetRefusal())
		}
		tc.giveMemory(1, 10)
		f.settleFor(time.Minute)
		tc.wantTasks(3, "updated when there is room", tc.tasks(1, runsRevision(2)))
	})
}

func (f *fakeAgents) wantAlwaysRunning(count int, d time.Duration) {
	f.w.t.Helper()
	if got := f.fewestRunning(d); got < count {
		f.w.t.Errorf("%d tasks ran at one step, want at least %d", got, count)
	}
}

func TestAnUpdateFillsAnEmptySlotBeforeItStopsTheLastTask(t *testing.T) {
	runCluster(t, 2, func(_ *testing.T, tc *testCluster, f *fakeAgents) {
		tc.createLike(2, &modelv1.TaskTemplate{Placement: &modelv1.Placement{MaxReplicasPerNode: 1}})
		f.settleFor(time.Minute)
		f.loseNode(1)
		f.settleFor(time.Minute)
		tc.edit(1, &modelv1.TaskTemplate{}, nil)
		f.wantAlwaysRunning(1, time.Minute)
		tc.wantTasks(2, "updated", tc.tasks(1, runsRevision(2)))
	})
}

func TestACorrectedUpdateWithoutPreparationBeginsInTheEmptySlot(t *testing.T) {
	runCluster(t, 2, func(_ *testing.T, tc *testCluster, f *fakeAgents) {
		tc.createLike(2, nil)
		f.settleFor(time.Minute)
		tc.edit(1, constrained("node.hostname==typo"), func(s *modelv1.Service) { s.Spec.Update.NoPrepare = true })
		f.settleFor(time.Minute)
		tc.edit(1, constrained("node.hostname==dev00"), nil)
		f.wantAlwaysRunning(1, time.Minute)
	})
}

func TestATaskInItsMonitorPeriodDoesNotBlockItsOwnDrain(t *testing.T) {
	runCluster(t, 2, func(_ *testing.T, tc *testCluster, f *fakeAgents) {
		tc.setAvailability(1, modelv1.Availability_AVAILABILITY_PAUSE)
		tc.create(1, 2, monitoring(5*time.Minute))
		f.settleFor(10 * time.Minute)
		tc.edit(1, &modelv1.TaskTemplate{Force: 1}, nil)
		f.settleFor(10 * time.Second)
		tc.setAvailability(1, modelv1.Availability_AVAILABILITY_ACTIVE)
		tc.drainFor(0, 2*time.Minute)
		f.wantAlwaysRunning(1, 3*time.Minute)
	})
}

func TestASlotStaysInterruptedIfItsNewTaskLosesItsNode(t *testing.T) {
	runCluster(t, 3, func(_ *testing.T, tc *testCluster, f *fakeAgents) {
		tc.setAvailability(2, modelv1.Availability_AVAILABILITY_PAUSE)
		tc.createOnFirstNode(f, 3, monitoring(5*time.Second))
		tc.drainForEver(0)
		synctest.Wait()
		time.Sleep(time.Second) // the pull
		tc.report(tc.tasks(1, (*store.Task).Held)[0], taskstate.Ready)
		f.up[1] = false
		f.settle(synctest.Wait) // the first successor is released
		f.hang = func(t *store.Task) bool { return t.Slot == 1 }
		tc.setAvailability(2, modelv1.Availability_AVAILABILITY_ACTIVE)
		f.loseNode(1)
		f.wantAlwaysRunning(2, time.Minute)
	})
}

func TestAGlobalUpdateDoesNotWaitForANodeThatIsDown(t *testing.T) {
	runCluster(t, 3, func(_ *testing.T, tc *testCluster, f *fakeAgents) {
		tc.create(1, 0, func(s *modelv1.Service, _ *modelv1.TaskTemplate) { makeGlobal(s) })
		f.settleFor(time.Minute)
		f.loseNode(0)
		f.settleFor(time.Minute)
		tc.edit(1, &modelv1.TaskTemplate{Force: 1}, nil)
		f.settleFor(time.Minute)
		tc.wantTasks(2, "updated", tc.tasks(1, runsRevision(2)))
	})
}

func TestAGlobalSlotStaysInterruptedIfTheNextUpdateSkipsItsNode(t *testing.T) {
	runCluster(t, 2, func(_ *testing.T, tc *testCluster, f *fakeAgents) {
		tc.giveMemory(2, 10)
		tc.giveMemory(1, 5)
		tc.create(1, 0, func(s *modelv1.Service, _ *modelv1.TaskTemplate) { makeGlobal(s) })
		f.settleFor(time.Minute)
		tc.edit(1, reserving(1), nil)
		synctest.Wait()
		tc.report(tc.tasks(1, onNode(0, (*store.Task).Held))[0], taskstate.Ready)
		synctest.Wait() // the task on the small node is being stopped
		f.hang = onNode(0, func(*store.Task) bool { return true })
		tc.edit(1, reserving(8), nil)
		f.settleFor(time.Minute)
		tc.wantTasks(1, "of the first version on the large node", tc.tasks(1, onNode(1, runsRevision(1))))
		f.hang = nil
		f.settleFor(time.Minute)
		tc.wantTasks(1, "updated when the small node serves again", tc.tasks(1, runsRevision(3)))
	})
}

func TestADrainOfANodeWithAFullDiskKeepsTheParallelism(t *testing.T) {
	runCluster(t, 2, func(_ *testing.T, tc *testCluster, f *fakeAgents) {
		tc.createOnFirstNode(f, 4, monitoring(5*time.Second))
		tc.setCondition(0, modelv1.NodeConditionType_NODE_CONDITION_TYPE_DISK_PRESSURE)
		f.up[0] = false // the first task uses its grace period
		tc.drainFor(0, 2*time.Minute)
		f.settleFor(10 * time.Second)
		f.up[0] = true
		f.wantAlwaysRunning(3, time.Minute)
		tc.wantTasks(4, "moved", tc.tasks(1, onNode(1, running)))
	})
}

// The new revision can be the cause of the fault, so the update must not reach the next host sooner.
func TestAFaultOfTheNodeOfAnUpdatedTaskDoesNotEndTheDelay(t *testing.T) {
	lose := func(_ *testCluster, f *fakeAgents, node int) { f.loseNode(node) }
	for name, tt := range map[string]struct {
		order modelv1.UpdateOrder
		fault func(tc *testCluster, f *fakeAgents, node int)
	}{
		"down, stop-first":  {modelv1.UpdateOrder_UPDATE_ORDER_STOP_FIRST, lose},
		"down, start-first": {modelv1.UpdateOrder_UPDATE_ORDER_START_FIRST, lose},
		"no runtime":        {modelv1.UpdateOrder_UPDATE_ORDER_STOP_FIRST, func(tc *testCluster, _ *fakeAgents, node int) { tc.setCondition(node, noRuntime) }},
	} {
		t.Run(name, func(t *testing.T) {
			runCluster(t, 3, func(_ *testing.T, tc *testCluster, f *fakeAgents) {
				tc.create(1, 2, func(s *modelv1.Service, _ *modelv1.TaskTemplate) {
					s.Spec.Update = &modelv1.UpdateConfig{Parallelism: 1, Order: tt.order, Delay: int64(time.Hour)}
					s.Spec.MayStopLastTask = true
				})
				f.settleFor(time.Minute)
				tc.edit(1, portTemplate(1), nil)
				f.settleFor(time.Minute)
				tt.fault(tc, f, int(tc.tasks(1, runsRevision(2))[0].Node[15]))
				f.settleFor(time.Minute)
				tc.wantTasks(1, "of the first revision during the delay", tc.tasks(1, runsRevision(1)))
				f.settleFor(time.Hour)
				tc.wantTasks(2, "updated after the delay", tc.tasks(1, runsRevision(2)))
			})
		})
	}
}
