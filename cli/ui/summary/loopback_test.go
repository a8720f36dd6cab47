package summary_test

import (
	"testing"
	"testing/synctest"

	"github.com/skep-project/skep/cli/ui/state"
	"github.com/skep-project/skep/cli/ui/summary"
	"github.com/skep-project/skep/cli/ui/uitest"
	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestASwarmIsNotFineWhileAPublishedPortAnswersOnlyOnLoopback(t *testing.T) {
	for published, want := range map[uint32]bool{80: true, 81: false} {
		synctest.Test(t, func(t *testing.T) {
			s, err := state.Read(t.Context(), shop(func(s *uitest.Swarm) {
				web := s.Service("shop_web")
				web.Service.Spec.Ports = []*modelv1.PublishedPort{{Published: 8080, Target: published}}
				web.Template.Container.Health = &modelv1.HealthCheck{Probe: &modelv1.HealthProbe{Port: 80}}
				s.Task("shop_web", 1).Task.Status.ProbeAnswer = modelv1.ProbeAnswer_PROBE_ANSWER_LOOPBACK
			})().List)
			if err != nil {
				t.Fatal(err)
			}
			if got := summary.Swarm(s); (got.First == "shop_web answers only on loopback." && got.Level == summary.Attention) != want {
				t.Errorf("port %d is published: got %+v, want attention: %t", published, got, want)
			}
		})
	}
}

func TestASwarmIsNotFineWhileATaskCannotBecomeHealthyBecauseItAnswersOnlyOnLoopback(t *testing.T) {
	for answer, want := range map[modelv1.ProbeAnswer]bool{modelv1.ProbeAnswer_PROBE_ANSWER_LOOPBACK: true, modelv1.ProbeAnswer_PROBE_ANSWER_UNSPECIFIED: false} {
		synctest.Test(t, func(t *testing.T) {
			s, err := state.Read(t.Context(), shop(func(s *uitest.Swarm) {
				status := s.Task("shop_web", 1).Task.Status
				status.State, status.ProbeAnswer = taskstate.Starting, answer
			})().List)
			if err != nil {
				t.Fatal(err)
			}
			if got := summary.Swarm(s); (got.First == "shop_web answers only on loopback." && got.Level == summary.Attention) != want {
				t.Errorf("a starting task has the answer %v: got %+v, want attention: %t", answer, got, want)
			}
		})
	}
}
