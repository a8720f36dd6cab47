package progress_test

import (
	"strings"
	"testing"

	"github.com/skep-project/skep/cli/progress"
	"github.com/skep-project/skep/internal/taskstate"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestAnUpdateWaitsOnlyForItsCanariesAndAScaleForAllSlots(t *testing.T) {
	t.Parallel()
	v := service(3, 1, 2, modelv1.UpdateState_UPDATE_STATE_UPDATING)
	v.Service.Canaries = 1
	tasks := []*controlv1.TaskView{task(1, 1, taskstate.Running, taskstate.Running, ""), task(2, 2, taskstate.Running, taskstate.Running, "")}
	for since, want := range []bool{false, true} {
		v.Service.Update.WaitsSince = int64(since)
		if r := reportOf(progress.Goal{Update: true}, v, tasks...); r.Done != 1 || r.Total != 1 || r.Converged != want || r.Monitored != want {
			t.Errorf("got %+v, want 1 of 1 tasks, converged %v", r, want)
		}
	}
	if r := reportOf(progress.Goal{}, v, tasks...); r.Done != 2 || r.Total != 3 || r.Converged {
		t.Errorf("got %+v for a scale, want 2 of 3 tasks", r)
	}
}

func TestTheProgressCallsCanariesByTheirName(t *testing.T) {
	t.Parallel()
	v := service(3, 1, 2, modelv1.UpdateState_UPDATE_STATE_UPDATING)
	v.Service.Canaries = 1
	got := reportOf(progress.Goal{Update: true}, v).Missing()
	if want := "0 of 1 canaries run"; !strings.Contains(got, want) {
		t.Errorf("got %q; want %q", got, want)
	}
}

func TestAPromotionSucceedsOnlyWithItsRevision(t *testing.T) {
	t.Parallel()
	for _, state := range []modelv1.UpdateState{modelv1.UpdateState_UPDATE_STATE_COMPLETED, modelv1.UpdateState_UPDATE_STATE_ROLLBACK_COMPLETED} {
		for revision, fails := range map[uint64]bool{2: true, 3: false} {
			goal := progress.Goal{Update: true, Rollback: true, Revision: revision}
			if r := reportOf(goal, service(1, 3, 3, state), task(1, 3, taskstate.Running, taskstate.Running, "")); (r.Fault != nil) != fails {
				t.Errorf("%v, promotion of revision %d: got the fault %v, want one: %v", state, revision, r.Fault, fails)
			}
		}
	}
}
