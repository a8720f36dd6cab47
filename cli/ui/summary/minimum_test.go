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

func TestAServiceSaysWhyItsUpdateIsBlocked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, err := state.Read(t.Context(), shop(func(s *uitest.Swarm) {
			for _, v := range s.Services {
				v.Service.Update = &modelv1.UpdateStatus{State: modelv1.UpdateState_UPDATE_STATE_UPDATING, Blocked: "no task can be spared"}
			}
		})().List)
		if err != nil {
			t.Fatal(err)
		}
		if got, want := summary.Service(s.Service("shop_web")), "Its update waits, because no task can be spared."; !strings.HasPrefix(got, want) {
			t.Errorf("got %q, want %q first", got, want)
		}
	})
}
