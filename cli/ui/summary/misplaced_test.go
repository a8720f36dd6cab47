package summary_test

import (
	"testing"
	"testing/synctest"

	"github.com/skep-project/skep/cli/ui/state"
	"github.com/skep-project/skep/cli/ui/summary"
	"github.com/skep-project/skep/cli/ui/uitest"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

func TestASwarmIsNotFineWhileAServiceWritesOutsideItsVolume(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, err := state.Read(t.Context(), shop(func(s *uitest.Swarm) { s.Service("shop_web").MountFault = &controlv1.MountFault{} })().List)
		if err != nil {
			t.Fatal(err)
		}
		if got := summary.Swarm(s); got.First != "shop_web writes its data outside its volume." || got.Level != summary.Attention {
			t.Errorf("got %+v, want attention for shop_web", got)
		}
	})
}
