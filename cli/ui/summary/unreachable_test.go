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

func TestTheUserOfATeamLearnsThatTheNodeOfATaskIsUnreachable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, err := state.Read(t.Context(), uitest.Member().List)
		if err != nil {
			t.Fatal(err)
		}
		n := s.Services[0].Slots[0].Node
		n.Status().DataPathFault = &modelv1.DataPathFault{Unreachable: true}
		l := summary.Swarm(s)
		if text := l.First + l.Second; l.Level == summary.Fine || !strings.Contains(text, n.Name+" runs tasks of ") || !strings.Contains(text, "is not reachable") {
			t.Errorf("got %+v, want that %s is not reachable", l, n.Name)
		}
	})
}

func TestEachKindOfCriticalFaultIsNamedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, err := state.Read(t.Context(), shop(func(s *uitest.Swarm) {
			s.Node("w01").Node.Status.TwinBoot = []byte("another boot")
			for _, name := range []string{"w02", "w03"} {
				s.Node(name).Node.Status.DataPathFault = &modelv1.DataPathFault{Unreachable: true}
			}
		})().List)
		if err != nil {
			t.Fatal(err)
		}
		l := summary.Swarm(s)
		if text := l.First + l.Second; strings.Count(text, "as a clone") != 1 || strings.Count(text, "cannot reach it on the data path") != 1 {
			t.Errorf("got %+v, want the clone and one unreachable node", l)
		}
	})
}
