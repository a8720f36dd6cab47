package summary_test

import (
	"strings"
	"testing"
	"testing/synctest"

	"github.com/skep-project/skep/cli/ui/state"
	"github.com/skep-project/skep/cli/ui/summary"
	"github.com/skep-project/skep/cli/ui/uitest"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestASwarmIsNotFineWhileATaskIsWithdrawn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, err := state.Read(t.Context(), shop(func(s *uitest.Swarm) {
			s.Task("shop_web", 1).Task.Status.Readiness = &modelv1.Readiness{Sequence: 1, Withdrawn: true, Reason: "unhealthy: lags"}
		})().List)
		if err != nil {
			t.Fatal(err)
		}
		got := summary.Swarm(s)
		if !strings.HasPrefix(got.First, "shop_web fails its health check on ") || !strings.Contains(got.Second, "withdrawn: unhealthy: lags") || got.Level != summary.Attention {
			t.Errorf("got %+v, want attention for the withdrawn task", got)
		}
	})
}
