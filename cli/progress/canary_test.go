package progress_test

import (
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
