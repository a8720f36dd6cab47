package cli_test

import (
	"strings"
	"testing"

	clitest "github.com/skep-project/skep/cli/faketest"
	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// TestAResumedUpdateThatIsPausedAgainIsReported uses a swarm that pauses an update again
// as soon as it is resumed.
func TestAResumedUpdateThatIsPausedAgainIsReported(t *testing.T) {
	t.Parallel()
	for state, want := range map[modelv1.UpdateState]string{
		modelv1.UpdateState_UPDATE_STATE_PAUSED:          "service update paused: 1 task failed",
		modelv1.UpdateState_UPDATE_STATE_ROLLBACK_PAUSED: "service rollback paused: 1 task failed",
	} {
		s := clitest.ThreeManagers().AddPing()
		s.Services[0].Service.Update = &modelv1.UpdateStatus{State: state, Message: "1 task failed"}
		check(t, clitest.Run(t, s, "service", "update", "-q", "ping"), 1, "ping\n", want)
		check(t, clitest.Run(t, s, "service", "scale", "-q", "ping=3"), 0, "ping scaled to 3\n", "the update of service ping stays paused")
	}
}

func TestAPausedUpdateSaysWhetherItsServiceIsDown(t *testing.T) {
	t.Parallel()
	const update, rollback = modelv1.UpdateState_UPDATE_STATE_PAUSED, modelv1.UpdateState_UPDATE_STATE_ROLLBACK_PAUSED
	for name, tt := range map[string]struct {
		paused     modelv1.UpdateState
		state      taskstate.State
		fallback   uint64
		down, hint bool
	}{
		"a task serves":          {update, taskstate.Running, 0, false, false},
		"the program has failed": {update, taskstate.Failed, 1, true, true},
		"the slot cannot return": {update, taskstate.Rejected, 0, true, true},
		"the slot will return":   {update, taskstate.Rejected, 1, false, false},
		"a rollback has failed":  {rollback, taskstate.Rejected, 1, true, false},
	} {
		s := clitest.ThreeManagers().AddPing()
		svc := s.Services[0].Service
		svc.Update = &modelv1.UpdateStatus{State: tt.paused, Message: "1 task failed"}
		for _, v := range s.Tasks {
			v.Task.Role = modelv1.TaskRole_TASK_ROLE_INCUMBENT
			v.Task.Status.State, v.Task.Memory = tt.state, &modelv1.SlotMemory{FallbackRevision: tt.fallback}
		}
		r := clitest.Run(t, s, "service", "update", "-q", "ping")
		check(t, r, 1, "ping\n", "paused: 1 task failed")
		if strings.Contains(r.Err, "service ping is down") != tt.down || strings.Contains(r.Err, "ctl service rollback ping") != tt.hint {
			t.Errorf("%s: got %q; want down %v, rollback %v", name, r.Err, tt.down, tt.hint)
		}
	}
}
