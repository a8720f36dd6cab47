package progress_test

import (
	"strings"
	"testing"

	"github.com/skep-project/skep/internal/convergence"
	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestABlockedUpdateNamesItsWaitAndDoesNotConverge(t *testing.T) {
	t.Parallel()
	const why = "--min-available 1 does not allow another stop: 1 of 1 tasks are available"
	svc := service(1, 1, 2, modelv1.UpdateState_UPDATE_STATE_UPDATING)
	svc.Service.Update.Blocked = why
	r := report(convergence.Goal{Update: true}, completeMessage(svc, task(1, 1, taskstate.Running, taskstate.Running, "")))
	if r.Converged || !strings.Contains(r.Missing(), why) || r.Frame()[1].Text != "waiting: "+why {
		t.Errorf("converged: %t, missing %q, frame %v; want a wait for the minimum", r.Converged, r.Missing(), r.Frame())
	}
}
