package orchestrate

import (
	"testing"
	"time"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func asJob(s *modelv1.Service) {
	s.Spec.Mode = &modelv1.ServiceSpec_ReplicatedJob{ReplicatedJob: &modelv1.ReplicatedJob{Completions: 1}}
	s.Job = &modelv1.JobStatus{Runs: []*modelv1.JobRun{{Number: 1, Revision: 1, State: modelv1.JobRunState_JOB_RUN_STATE_RUNNING}}}
}

func inRun(t *Task) { t.Run = 1 }

func TestWhichTasksDelayTheNextOneOfTheirSlot(t *testing.T) {
	t.Parallel()
	for _, tt := range []handoverCase{
		{name: "no held one that stops", svc: svc(1), want: "1: make r1", tasks: []Task{newTask(1, 1, shutDown), newTask(3, 1, drainSuccessor, stoppedJustNow)}},
		{name: "no surplus held one", svc: svc(1), want: "1: stop 3, take 4",
			tasks: []Task{newTask(1, 1, shutDown), newTask(3, 1, drainSuccessor), newTask(4, 1, drainSuccessor)}},
		{name: "no successor under start-first", svc: svc(1, updating(), startsFirst), nodes: nodes(down), want: "1: make r1, stop 1",
			tasks: []Task{newTask(1, 1), newTask(3, 1, overlapping, on(2), isStarting)}},
		{name: "no failed one that a plan has shut down", svc: svc(1, neverRestart), want: "1: make r1", tasks: []Task{newTask(1, 1, hasFailed, replaced)}},
	} {
		checkHandover(t, tt)
	}
}

func TestAStoppingSlotKeepsItsRoomOnlyInPlaceOfAnEvictedSuccessor(t *testing.T) {
	t.Parallel()
	for _, tt := range []handoverCase{
		{name: "not of a rejected one", svc: svc(1, pausedUpdate), want: "1: stop 3",
			tasks: []Task{newTask(1, 1, stoppedJustNow), newTask(3, 1, heldSuccessor, isRejected)}},
		{name: "not of a lost one", svc: svc(1, exclusive), nodes: nodes(nil, down), want: "1: stop 3",
			tasks: []Task{newTask(1, 1, mayRun, stoppedJustNow), newTask(3, 1, mayRun, drainSuccessor)}},
		{name: "not without preparation", svc: svc(1, pausedUpdate, noPreparation), want: "1: stop 3",
			tasks: []Task{newTask(1, 1, stoppedJustNow), newTask(3, 1, heldSuccessor)}},
		{name: "not beside another successor", svc: svc(1, updating()), nodes: nodes(nil, drain), want: "1: stop 3",
			tasks: []Task{newTask(1, 1, stoppedJustNow), newTask(3, 1, drainSuccessor), newTask(4, 1, overlapping, isStarting)}},
	} {
		checkHandover(t, tt)
	}
}

func TestATaskGetsNoNodeWhileAnotherOfItsSlotStops(t *testing.T) {
	t.Parallel()
	for want, all := range map[bool][]handoverCase{true: {
		{name: "stop-first", svc: svc(1), tasks: []Task{newTask(1, 1, stoppedJustNow), newTask(2, 1, nowhere)}},
		{name: "a job, whatever its order", svc: svc(1, asJob, startsFirst), tasks: []Task{newTask(1, 1, inRun, stoppedJustNow), newTask(2, 1, inRun, nowhere)}},
	}, false: {
		{name: "start-first", svc: svc(1, startsFirst), tasks: []Task{newTask(1, 1, stoppedJustNow), newTask(2, 1, nowhere)}},
		{name: "after the stop", svc: svc(1), tasks: []Task{newTask(1, 1, shutDown), newTask(2, 1, nowhere)}},
		{name: "the node may never confirm the stop", svc: svc(1), tasks: []Task{newTask(1, 1, stoppedJustNow, isStuck), newTask(2, 1, nowhere)}},
		{name: "it has one already", svc: svc(1), tasks: []Task{newTask(1, 1, stoppedJustNow), newTask(2, 1, on(2))}},
	}} {
		for _, tt := range all {
			r := checkHandover(t, tt)
			if got := len(r.Deferred) > 0; got != want {
				t.Errorf("%s: deferred: %v, want %v", tt.name, got, want)
			}
		}
	}
}

func TestAPlanWakesForTheEarliestRestart(t *testing.T) {
	t.Parallel()
	r := checkHandover(t, handoverCase{svc: svc(3), tasks: []Task{
		newTask(1, 1, hasFailed, observedAgo(1)), newTask(2, 2, hasFailed, observedAgo(4)), newTask(3, 3, hasFailed, observedAgo(2))}})
	if got := r.Wake.Sub(epoch); got != time.Second {
		t.Errorf("it wakes after %v, want 1s", got)
	}
}

func registryIsAway(t *Task)        { t.RegistryUnreachable = true }
func secondAttempt(t *Task)         { t.Memory = &modelv1.SlotMemory{Ends: 1} }
func oneRestart(s *modelv1.Service) { s.Spec.Restart.MaxAttempts = 1 }

func TestAnUnreachableRegistryUsesNoRestartAttempt(t *testing.T) {
	t.Parallel()
	for _, tt := range []handoverCase{
		{name: "the registry is away", svc: svc(1, oneRestart), want: "1: make r1, stop 2",
			tasks: []Task{newTask(2, 1, secondAttempt, isRejected, registryIsAway)}},
		{name: "another rejection", svc: svc(1, oneRestart),
			tasks: []Task{newTask(2, 1, secondAttempt, isRejected)}},
	} {
		checkHandover(t, tt)
	}
}
