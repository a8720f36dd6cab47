package dispatch

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestTheNewestReadinessIsStoredBesideTheState(t *testing.T) {
	t.Parallel()
	inBubble(t, func(ctx context.Context, t *testing.T, r *replica, _, follower *manager) {
		r.service()
		a, task := follower.open(ctx, t, 1, opening(1)), r.task(20, 1).GetId()
		long := strings.Repeat("x\n", maxReason)
		var at int64
		for i, tt := range []struct {
			name             string
			state            taskstate.State
			sent             *modelv1.Readiness
			withdrawn, isNew bool
		}{
			{"before the first success", taskstate.Starting, &modelv1.Readiness{Sequence: 2, Withdrawn: true, Reason: long}, true, true},
			{"the first success", taskstate.Running, &modelv1.Readiness{Sequence: 3}, false, true},
			{"a failure", taskstate.Running, &modelv1.Readiness{Sequence: 5, Withdrawn: true, At: 1}, true, true},
			{"a late report", taskstate.Running, &modelv1.Readiness{Sequence: 4}, true, false},
			{"a restart of the agent", taskstate.Running, &modelv1.Readiness{Sequence: 6, Withdrawn: true}, true, false},
			{"the end", taskstate.Shutdown, nil, true, false},
		} {
			time.Sleep(time.Second)
			sequence, report := uint64(i+1), &dispatchv1.TaskReport{Task: task, Status: &modelv1.TaskStatus{State: tt.state, AgentAt: 1, Readiness: tt.sent}}
			a.sendAndWait(&dispatchv1.SessionRequest{Reports: &dispatchv1.Reports{Sequence: sequence, Reports: []*dispatchv1.TaskReport{report}}})
			a.until("the acknowledgement", func(m *dispatchv1.SessionResponse) bool { return m.GetReports() == sequence })
			got := r.Snapshot().Task(id.ID(task))
			stored := got.Readiness()
			if got.Observed != tt.state || stored.GetWithdrawn() != tt.withdrawn || (stored.GetAt() > at) != tt.isNew || len(stored.GetReason()) >= len(long) {
				t.Errorf("%s: got %v after a change at %d", tt.name, got.Status(), at)
			}
			if available := r.Snapshot().ServiceCount(got.Service).Running == 1; available != (tt.state == taskstate.Running && !tt.withdrawn) {
				t.Errorf("%s: the task counts as available: %t", tt.name, available)
			}
			at = stored.GetAt()
		}
	})
}
