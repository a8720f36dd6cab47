package worker

import (
	"testing"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestAnswersToProbesAreReportedAgainAfterACompleteSet(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		probed, other := id.New(), id.New()
		f.apply(f.complete(5, f.put(probed, 4, taskstate.Running), f.put(other, 4, taskstate.Running)))
		f.Worker.report(t.Context(), probed, &modelv1.TaskStatus{State: taskstate.Running, ProbeAnswer: modelv1.ProbeAnswer_PROBE_ANSWER_ADDRESS})
		f.Acknowledge(t.Context(), probed, f.tasks[probed].status)
		f.mu.Lock()
		clear(f.reported)
		f.mu.Unlock()
		f.apply(f.complete(6, f.put(probed, 4, taskstate.Running), f.put(other, 4, taskstate.Running)))
		f.wantLast("with an answer", probed, taskstate.Running)
		f.wantLast("without an answer", other, taskstate.New)
	})
}
