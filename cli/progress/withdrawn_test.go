package progress_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/skep-project/skep/internal/convergence"
	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestAServiceWithAWithdrawnTaskDoesNotConverge(t *testing.T) {
	t.Parallel()
	for state, want := range map[modelv1.UpdateState]string{
		modelv1.UpdateState_UPDATE_STATE_UNSPECIFIED:        "<nil>",
		modelv1.UpdateState_UPDATE_STATE_UPDATING:           "<nil>",
		modelv1.UpdateState_UPDATE_STATE_COMPLETED:          "only 0 of 1 tasks are available; task ping.1: withdrawn: unhealthy: lags",
		modelv1.UpdateState_UPDATE_STATE_PAUSED:             "is down, none of its tasks passes its health check",
		modelv1.UpdateState_UPDATE_STATE_ROLLBACK_COMPLETED: "service update rolled back",
	} {
		withdrawn := task(1, 1, taskstate.Running, taskstate.Running, "")
		withdrawn.Task.Status.Readiness = &modelv1.Readiness{Sequence: 1, Withdrawn: true, Reason: "unhealthy: lags"}
		r := report(convergence.Goal{Update: true}, completeMessage(service(1, 1, 1, state), withdrawn))
		if r.Converged || !strings.Contains(fmt.Sprint(r.Fault), want) || !strings.Contains(r.Missing(), "withdrawn: unhealthy: lags") {
			t.Errorf("%v: converged: %t, fault %v, missing %q; want the fault %q", state, r.Converged, r.Fault, r.Missing(), want)
		}
	}
}
