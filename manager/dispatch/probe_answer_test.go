package dispatch

import (
	"context"
	"testing"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestKnownAnswersToProbesAreStored(t *testing.T) {
	t.Parallel()
	const address = modelv1.ProbeAnswer_PROBE_ANSWER_ADDRESS
	inBubble(t, func(ctx context.Context, t *testing.T, r *replica, _, follower *manager) {
		r.service()
		a, sequence := follower.open(ctx, t, 1, opening(1)), uint64(0)
		for i, tt := range []struct {
			sent, want modelv1.ProbeAnswer
		}{{address, address}, {99, 0}} {
			task := r.task(20+byte(i), 1).GetId()
			for _, status := range []*modelv1.TaskStatus{{State: taskstate.Running, ProbeAnswer: tt.sent}, {State: taskstate.Shutdown}} {
				sequence++
				a.sendAndWait(&dispatchv1.SessionRequest{Reports: &dispatchv1.Reports{Sequence: sequence, Reports: []*dispatchv1.TaskReport{{Task: task, Status: status}}}})
				a.until("the acknowledgement", func(m *dispatchv1.SessionResponse) bool { return m.GetReports() == sequence })
				if got := r.Snapshot().Task(id.ID(task)); got.Observed != status.GetState() || got.ProbeAnswer() != tt.want {
					t.Errorf("%+v: the task has the status %v, want %v with that answer", tt, got.Status(), status.GetState())
				}
			}
		}
	})
}
