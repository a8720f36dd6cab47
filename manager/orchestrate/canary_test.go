package orchestrate

import (
	"cmp"
	"testing"

	"pgregory.net/rapid"

	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// oneCanary is updating for an update with one canary.
func oneCanary(s *modelv1.Service) {
	updating()(s)
	s.Canaries = 1
}

func passed(s *modelv1.Service) { s.Update.ProvenAt, s.Update.WaitsSince = 1, 1 }

func TestOnlyCanariesLeaveTheCurrentRevision(t *testing.T) {
	t.Parallel()
	two := svc(2, oneCanary, parallelism(0))
	for _, tt := range []handoverCase{
		{name: "the first slot begins", svc: two, tasks: []Task{newTask(1, 1), newTask(2, 2)}, want: "1: hold r2"},
		{name: "unless it does not serve", svc: svc(2, oneCanary), tasks: []Task{newTask(1, 1, isStarting), newTask(2, 2)}, want: "2: hold r2"},
		{name: "or another one is withdrawn", svc: svc(2, oneCanary), tasks: []Task{newTask(1, 1), newTask(2, 2, isWithdrawn)}, want: "2: hold r2"},
		{name: "but not on a silent node", svc: svc(2, oneCanary), nodes: nodes(nil, unknown), tasks: []Task{newTask(1, 1), newTask(2, 2, isWithdrawn, on(2))}, want: "1: hold r2"},
		{name: "a slot that was stopped for the update goes on", svc: svc(2, oneCanary, noPreparation), want: "1: make r2",
			tasks: []Task{newTask(1, 1, shutDown, isInterrupted), newTask(2, 2)}},
		{name: "a new slot needs no handover", svc: two, tasks: []Task{newTask(2, 2)}, want: "1: make r2"},
		{name: "a successor makes a canary", svc: two, tasks: []Task{newTask(1, 1), newTask(2, 2), newTask(3, 2, heldSuccessor)}, want: "2: stop 2"},
		{name: "and so does an attempt", svc: two, tasks: []Task{newTask(1, 1), newTask(2, 2), newTask(3, 2, heldSuccessor, shutDown)}, want: "2: hold r2"},
		{name: "another update takes the same slot", svc: two, tasks: []Task{newTask(1, 1), newTask(2, 2, revision(3))}, want: "2: hold r2"},
		{name: "a crash", svc: two, tasks: []Task{newTask(1, 1, hasFailed), newTask(2, 2, updated)}, want: "1: make r1, stop 1"},
		{name: "a lost node", svc: two, nodes: nodes(down), tasks: []Task{newTask(1, 1), newTask(2, 2, updated)}, want: "1: make r1, stop 1; 2: make r2, stop 2"},
		{name: "a drain", svc: two, nodes: nodes(drainFor(60)), tasks: []Task{newTask(1, 1), newTask(2, 2, updated, on(2))}, want: "1: hold r1"},
		{name: "a drain does not wait for a node that only the target has", svc: two, nodes: nodes(drainFor(60)), prospect: NoNode, want: "1: stop 1",
			tasks: []Task{newTask(1, 1), newTask(2, 2, updated, on(2))}},
		{name: "a spared slot does not fall back to an earlier canary", svc: svc(2, oneCanary, isPaused), want: "1: make r1, stop 1",
			tasks: []Task{newTask(1, 1, isRejected, func(t *Task) { t.Memory = &modelv1.SlotMemory{FallbackRevision: 3} }), newTask(2, 2, updated)}},
	} {
		checkHandover(t, tt)
	}
}

func TestScalingKeepsTheNumberOfCanaries(t *testing.T) {
	t.Parallel()
	both := func() []Task { return []Task{newTask(1, 1), newTask(2, 2, updated)} }
	hasData := func(s *Situation) { s.SlotsHaveData = true }
	for _, tt := range []handoverCase{
		{name: "up", svc: svc(3, oneCanary), tasks: both(), want: "3: make r1"},
		{name: "up from 0", svc: svc(2, oneCanary, passed), want: "1: make r2; 2: make r1"},
		{name: "down keeps the canary", svc: svc(1, oneCanary), tasks: both(), want: "1: remove 1"},
		{name: "unless it has failed", svc: svc(1, oneCanary, isPaused), tasks: both(), want: "2: remove 2"},
		{name: "other updates prefer no slot", svc: svc(1, updating()), tasks: both(), want: "1: hold r2; 2: remove 2"},
		{name: "down promotes nothing", svc: svc(1, oneCanary), tasks: both()[1:]},
		{name: "the next canary waits for the removal of the last", svc: svc(1, oneCanary), with: hasData, tasks: both(), want: "2: remove 2"},
		{name: "and then begins", svc: svc(1, oneCanary), tasks: []Task{newTask(1, 1, updated, desired(taskstate.Remove)), newTask(2, 2)}, want: "2: hold r2"},
	} {
		checkHandover(t, tt)
	}
}

func TestCanariesWaitWhileTheyHavePassedTheirMonitoring(t *testing.T) {
	t.Parallel()
	beside := func(change ...func(*Task)) []Task { return []Task{newTask(1, 1, on(2)), newTask(2, 2, change...)} }
	half := updating(func(c *modelv1.UpdateConfig) { c.MaxFailureRatio = 0.5 })
	back := updating(action(modelv1.FailureAction_FAILURE_ACTION_ROLLBACK))
	for want, all := range map[int64][]handoverCase{epoch.UnixNano(): {
		{name: "it has passed", svc: svc(2, oneCanary), tasks: beside(updated)},
		{name: "spared slots need not run", svc: svc(2, oneCanary), tasks: []Task{newTask(1, 1, nowhere), newTask(2, 2, updated)}},
	}, 1: {
		{name: "the time stays", svc: svc(2, oneCanary, passed), tasks: beside(updated)},
	}, 0: {
		{name: "it is monitored", svc: svc(2, oneCanary, passed), tasks: beside(updated, observedAgo(1))},
		{name: "a reboot is no failure", svc: svc(2, oneCanary, passed), tasks: beside(updated, hasFailed, hostLost), want: "2: make r2, stop 2"},
		{name: "the ratio counts only canaries", svc: svc(2, half, oneCanary, passed), tasks: beside(failedAttempt, observedAgo(1)), state: updatePaused},
		{name: "a failure rolls back", svc: svc(2, back, oneCanary, passed), tasks: beside(failedAttempt), want: "2: hold r1",
			state: modelv1.UpdateState_UPDATE_STATE_ROLLBACK_STARTED},
		{name: "a second rollback monitors the task from before", svc: svc(2, oneCanary, rollingBack, passed), tasks: beside(revision(2), hasFailed, observedAgo(1)),
			state: modelv1.UpdateState_UPDATE_STATE_ROLLBACK_PAUSED},
	}} {
		for _, tt := range all {
			if got := cmp.Or(checkHandover(t, tt).Service, tt.svc).GetUpdate().GetWaitsSince(); got != want {
				t.Errorf("%s: waits since %d, want %d", tt.name, got, want)
			}
		}
	}
}

func TestEachStepOfAHistoryWithCanariesKeepsTheInvariants(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		h, n := drawHistory(t), rapid.Uint64Range(1, 2).Draw(t, "canaries")
		if h.Service.GetSpec().GetGlobal() != nil {
			return
		}
		h.canaries = n
		h.revise(0)
		for range 80 {
			h.step()
			slots := make(map[uint64]bool)
			for _, task := range h.Tasks {
				if task.Revision != 1 && task.Wanted() && !task.Ended() {
					slots[task.Slot] = true
				}
			}
			if uint64(len(slots)) > n || h.Service.GetCurrent() != 1 {
				t.Fatalf("the slots %v have left revision 1, want at most %d: %v", slots, n, h.Service)
			}
		}
	})
}
