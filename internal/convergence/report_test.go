package convergence_test

import (
	"bytes"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/skep-project/skep/internal/convergence"
	"github.com/skep-project/skep/internal/convergence/convergencetest"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

var (
	service         = convergencetest.Service
	task            = convergencetest.Task
	completeMessage = convergencetest.Message
	withoutRegistry = convergencetest.WithoutRegistry
)

func reportOf(goal convergence.Goal, of *controlv1.ServiceView, tasks ...*controlv1.TaskView) convergence.Report {
	return report(goal, completeMessage(of, tasks...))
}

func report(goal convergence.Goal, m *controlv1.WatchServiceStatusResponse) convergence.Report {
	return convergence.NewReport(goal, m, goal.Version)
}

func TestAPausedUpdateNamesTheTaskAndItsError(t *testing.T) {
	t.Parallel()
	failed := task(1, 2, taskstate.Shutdown, taskstate.Rejected, "no such image redis:8")
	failed.Task.Id = bytes.Repeat([]byte{7}, 16)
	paused := service(1, 1, 2, modelv1.UpdateState_UPDATE_STATE_PAUSED)
	paused.Service.Update.Message = "update paused: task " + id.ID(failed.Task.Id).String() + " was rejected"
	r := report(convergence.Goal{Update: true}, completeMessage(paused, failed))
	const want = "service update paused: task ping.1 was rejected: no such image redis:8; service ping is down, none of its tasks runs"
	if err := r.Fault; err == nil || err.Error() != want {
		t.Errorf("got %v, want %s", err, want)
	}
}

// TestAMistypedImageEndsTheWait also covers images that a node has although their registry does not, and tasks that failed
// before the image was pushed.
func TestAMistypedImageEndsTheWait(t *testing.T) {
	t.Parallel()
	const missing, away = "no such image alpine:nope: registry docker.io does not have it", "image alpine:3: registry docker.io cannot be reached"
	of := service(2, 1, 1, modelv1.UpdateState_UPDATE_STATE_UNSPECIFIED)
	run, end, rejected := taskstate.Running, taskstate.Shutdown, taskstate.Rejected
	for _, tt := range []struct {
		name          string
		before, after []*controlv1.TaskView
		ends          bool
	}{
		{"no node has it", nil, []*controlv1.TaskView{task(1, 1, end, rejected, missing), task(2, 1, run, rejected, missing)}, true},
		{"one node may have it", nil, []*controlv1.TaskView{task(1, 1, end, rejected, missing), task(2, 1, run, taskstate.Preparing, "")}, false},
		{"one node has it", nil, []*controlv1.TaskView{task(1, 1, end, rejected, missing), task(2, 1, end, rejected, missing), task(2, 1, run, run, "")}, false},
		{"the registry is away", nil, []*controlv1.TaskView{task(1, 1, end, rejected, away), task(2, 1, end, rejected, away)}, false},
		{"it was pushed since", []*controlv1.TaskView{task(1, 1, end, rejected, missing), task(2, 1, end, rejected, missing)}, nil, false},
	} {
		seen := completeMessage(of, tt.before...).GetService().GetStatus().GetLastFailure().GetCreatedIndex()
		if err := convergence.NewReport(convergence.Goal{}, completeMessage(of, append(tt.before, tt.after...)...), seen).Fault; errors.As(err, new(*convergence.ImageError)) != tt.ends || err != nil && err.Error() != missing {
			t.Errorf("%s: %v, want an end: %v", tt.name, err, tt.ends)
		}
	}
}

func TestTheWaitForAnUpdateEndsIfOnlyTheRegistryHasKeptAnAttempt(t *testing.T) {
	t.Parallel()
	updating := service(1, 1, 2, modelv1.UpdateState_UPDATE_STATE_UPDATING)
	updating.Service.Spec.Restart = &modelv1.RestartPolicy{MaxAttempts: 1}
	old, next := task(1, 1, taskstate.Running, taskstate.Running, ""), withoutRegistry(task(1, 2, taskstate.Ready, taskstate.Rejected, "y"))
	old.Task.Role, next.Task.Role = modelv1.TaskRole_TASK_ROLE_INCUMBENT, modelv1.TaskRole_TASK_ROLE_HELD
	r := report(convergence.Goal{Update: true}, completeMessage(updating, old, next))
	if got, want := fmt.Sprint(r.Fault), "task ping.1 starts when its registry answers: y"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestAnUpdateWaitsOnlyForItsCanariesAndAScaleForAllSlots(t *testing.T) {
	t.Parallel()
	v := service(3, 1, 2, modelv1.UpdateState_UPDATE_STATE_UPDATING)
	v.Service.Canaries = 1
	tasks := []*controlv1.TaskView{task(1, 1, taskstate.Running, taskstate.Running, ""), task(2, 2, taskstate.Running, taskstate.Running, "")}
	for since, want := range []bool{false, true} {
		v.Service.Update.WaitsSince = int64(since)
		if r := reportOf(convergence.Goal{Update: true}, v, tasks...); r.Done != 1 || r.Total != 1 || r.Converged != want || r.Monitored != want {
			t.Errorf("got %+v, want 1 of 1 tasks, converged %v", r, want)
		}
	}
	if r := reportOf(convergence.Goal{}, v, tasks...); r.Done != 2 || r.Total != 3 || r.Converged {
		t.Errorf("got %+v for a scale, want 2 of 3 tasks", r)
	}
}

func TestAPromotionSucceedsOnlyWithItsRevision(t *testing.T) {
	t.Parallel()
	for _, state := range []modelv1.UpdateState{modelv1.UpdateState_UPDATE_STATE_COMPLETED, modelv1.UpdateState_UPDATE_STATE_ROLLBACK_COMPLETED} {
		for revision, fails := range map[uint64]bool{2: true, 3: false} {
			goal := convergence.Goal{Update: true, Rollback: true, Revision: revision}
			if r := reportOf(goal, service(1, 3, 3, state), task(1, 3, taskstate.Running, taskstate.Running, "")); (r.Fault != nil) != fails {
				t.Errorf("%v, promotion of revision %d: got the fault %v, want one: %v", state, revision, r.Fault, fails)
			}
		}
	}
}

func TestAFaultOfTheMountsFailsOnlyTheCommandThatMadeThem(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		from, version uint64
		fails         bool
	}{{1, 5, true}, {5, 5, true}, {6, 5, false}, {0, 5, false}, {1, 0, false}} {
		s := service(1, 1, 1, 0)
		s.MountFault = &controlv1.MountFault{Message: "both paths", Version: tt.version}
		r := report(convergence.Goal{MountsFrom: tt.from}, completeMessage(s, task(1, 1, taskstate.Running, taskstate.Running, "")))
		if got := r.Fault; strings.Contains(fmt.Sprint(got), "both paths") != tt.fails {
			t.Errorf("%+v: fault %v", tt, got)
		}
	}
}

func TestTheLastAttemptIsKnownWithoutTheHistory(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		window int64
		memory *modelv1.SlotMemory
		last   bool
	}{
		{0, &modelv1.SlotMemory{Ends: 1}, false},
		{0, &modelv1.SlotMemory{Ends: 2}, true},
		{50, &modelv1.SlotMemory{Ends: 2, EndTimes: []int64{40, 90}}, false},
		{50, &modelv1.SlotMemory{Ends: 2, EndTimes: []int64{60, 90}}, true},
	} {
		of := service(1, 1, 1, modelv1.UpdateState_UPDATE_STATE_UNSPECIFIED)
		of.Service.Spec.Restart = &modelv1.RestartPolicy{MaxAttempts: 2, Window: tt.window}
		failed := task(1, 1, taskstate.Running, taskstate.Failed, "exit 1")
		failed.Task.Role, failed.Task.Memory, failed.Task.Status.At = modelv1.TaskRole_TASK_ROLE_INCUMBENT, tt.memory, 100
		if err := reportOf(convergence.Goal{}, of, failed).Fault; (err != nil) != tt.last {
			t.Errorf("window %d, memory %v: got %v, want an end: %v", tt.window, tt.memory, err, tt.last)
		}
	}
}

func TestAServiceThatStartsItsFormerRevisionIsNotReportedAsDown(t *testing.T) {
	t.Parallel()
	paused := service(1, 1, 2, modelv1.UpdateState_UPDATE_STATE_PAUSED)
	for revision, want := range map[uint64]bool{1: false, 2: true} {
		err := reportOf(convergence.Goal{Update: true}, paused, task(1, revision, taskstate.Running, taskstate.Starting, "")).Fault
		if err == nil || strings.Contains(err.Error(), "is down") != want {
			t.Errorf("revision %d: got %v, want down: %v", revision, err, want)
		}
	}
}

func TestAFailedMoveIsAFaultOnlyOfTheCommandThatBeganIt(t *testing.T) {
	t.Parallel()
	for _, moves := range []bool{true, false} {
		s := service(1, 1, 1, modelv1.UpdateState_UPDATE_STATE_COMPLETED)
		s.Service.Update.Message = "0 of 1 tasks moved: task x failed"
		r := report(convergence.Goal{Update: true, Moves: moves, Version: 7}, completeMessage(s, task(1, 1, taskstate.Running, taskstate.Running, "")))
		if err := r.Fault; (err != nil) != moves {
			t.Errorf("the goal has moves: %t; fault %v", moves, err)
		}
	}
}
