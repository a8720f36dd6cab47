package worker

import (
	"slices"
	"testing"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestTheNetworkAndTheEventsOfANodeFollowTheReadiness(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		task := id.New()
		f.apply(f.complete(5, f.put(task, 4, taskstate.Running)))
		var available []bool
		f.Worker.cfg.OnAvailable = func(_ id.ID, is bool) { available = append(available, is) }
		for _, r := range []*modelv1.Readiness{nil, {Sequence: 2, Withdrawn: true}, {Sequence: 1}, {Sequence: 3}} {
			f.Worker.report(t.Context(), task, &modelv1.TaskStatus{State: taskstate.Running, Readiness: r})
		}
		if want := []bool{false, false, true}; !slices.Equal(available, want) {
			t.Errorf("the network got %v, want %v", available, want)
		}
		var actions []Action
		for _, e := range f.Worker.events.kept {
			actions = append(actions, e.Action)
		}
		if want := []Action{Started, Withdrawn, Returned}; !slices.Equal(actions, want) {
			t.Errorf("events %v, want %v", actions, want)
		}
	})
}
