package dispatch

import (
	"context"
	"testing"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestKnownAnswersToProbesAreStoredFromTheSixthFeatureLevelOn(t *testing.T) {
	t.Parallel()
	const address = modelv1.ProbeAnswer_PROBE_ANSWER_ADDRESS
	inBubble(t, func(ctx context.Context, t *testing.T, r *replica, _, follower *manager) {
		r.service()
		a, sequence := follower.open(ctx, t, 1, opening(1)), uint64(0)
		for i, tt := range []struct {
			level      uint32
			sent, want modelv1.ProbeAnswer
		}{{featurelevel.Fifth, address, 0}, {featurelevel.Sixth, address, address}, {featurelevel.Sixth, 99, 0}} {
			r.raiseLevel(tt.level)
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

func TestAnAgentGetsACompleteSetWhenAnswersToProbesCanBeStored(t *testing.T) {
	t.Parallel()
	inBubble(t, func(ctx context.Context, t *testing.T, r *replica, _, follower *manager) {
		r.raiseLevel(featurelevel.Fifth)
		a := follower.open(ctx, t, 1, opening(1))
		before := r.Snapshot().Index()
		r.raiseLevel(featurelevel.Sixth)
		a.until("a complete set", func(m *dispatchv1.SessionResponse) bool {
			return m.GetAssignments().GetComplete() && m.GetAssignments().GetIndex() > before
		})
	})
}
