package orchestrate

import (
	"testing"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// firstOfTarget makes t the first task of revision 2 in its slot.
func firstOfTarget(t *Task) {
	updated(t)
	t.Memory = &modelv1.SlotMemory{FallbackRevision: 1}
}

func TestASlotOfAPausedUpdateReturnsIfNoNewProgramHasStarted(t *testing.T) {
	t.Parallel()
	for _, tt := range []handoverCase{
		{name: "it was rejected", svc: svc(1, pausedUpdate), want: "1: make r1, stop 2",
			tasks: []Task{newTask(2, 1, firstOfTarget, isRejected)}},
		{name: "whatever the restart policy", svc: svc(1, pausedUpdate, neverRestart), want: "1: make r1, stop 2",
			tasks: []Task{newTask(2, 1, firstOfTarget, isRejected)}},
		{name: "the plan that pauses", svc: svc(1, updating()), want: "1: make r1, stop 2", state: updatePaused,
			tasks: []Task{newTask(2, 1, firstOfTarget, isRejected)}},
		{name: "a rollback must not return to what has failed", svc: svc(1, pausedRollback), want: "1: make r2, stop 2",
			tasks: []Task{newTask(2, 1, firstOfTarget, isRejected)}},
		{name: "it has failed", svc: svc(1, pausedUpdate), want: "1: make r2, stop 2",
			tasks: []Task{newTask(2, 1, firstOfTarget, hasFailed)}},
		{name: "it has run", svc: svc(1, pausedUpdate), want: "1: make r2, stop 2",
			tasks: []Task{newTask(2, 1, firstOfTarget, isRejected, ranAgo(25))}},
		{name: "an earlier one has started", svc: svc(1, pausedUpdate), want: "1: make r2, stop 2",
			tasks: []Task{newTask(2, 1, updated, isRejected)}},
		{name: "no node has tried it", svc: svc(1, pausedUpdate), want: "1: make r2",
			tasks: []Task{newTask(2, 1, firstOfTarget, nowhere, stoppedJustNow)}},
		{name: "the update continues", svc: svc(1, updating(), tolerant), want: "1: make r2, stop 2",
			tasks: []Task{newTask(2, 1, firstOfTarget, isRejected)}},
		{name: "the old revision lacks a pin", svc: svc(1, pausedUpdate), want: "1: make r2, stop 2", with: targetPins(true),
			tasks: []Task{newTask(2, 1, firstOfTarget, isRejected)}},
	} {
		checkHandover(t, tt)
	}
}

func TestANewTaskRemembersTheLastRevisionThatCanHaveRun(t *testing.T) {
	t.Parallel()
	service := svc(1, updating(), tolerant)
	for want, all := range map[uint64][]handoverCase{1: {
		{name: "the first one", svc: service, tasks: []Task{newTask(1, 1)}, want: "1: hold r2"},
		{name: "after a rejection", svc: service, tasks: []Task{newTask(2, 1, firstOfTarget, isRejected)}, want: "1: make r2, stop 2"},
		{name: "a rejection has used the last attempt", svc: svc(1, updating(), neverRestart), want: "1: hold r2",
			tasks: []Task{newTask(2, 1, firstOfTarget, revision(3), isRejected)}},
	}, 0: {
		{name: "the program must not run again", svc: svc(1, updating(), neverRestart), tasks: []Task{newTask(1, 1, hasCompleted)}, want: "1: hold r2"},
		{name: "after a failure", svc: service, tasks: []Task{newTask(2, 1, firstOfTarget, hasFailed)}, want: "1: make r2, stop 2"},
		{name: "after a successor that has started", svc: service, want: "1: hold r2, stop 2",
			tasks: []Task{newTask(1, 1), newTask(2, 1, firstOfTarget, overlapping, hasFailed)}},
	}} {
		for _, tt := range all {
			if got := checkHandover(t, tt).Slots[0].Memory.GetFallbackRevision(); got != want {
				t.Errorf("%s: fallback %d, want %d", tt.name, got, want)
			}
		}
	}
	if got := checkHandover(t, handoverCase{svc: svc(1), want: "1: make r1"}).Slots[0].Memory; got != nil {
		t.Errorf("a new slot has the memory %v, want none", got)
	}
}
