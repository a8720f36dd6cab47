package summary_test

import (
	"testing"
	"testing/synctest"

	"github.com/skep-project/skep/cli/ui/state"
	"github.com/skep-project/skep/cli/ui/summary"
	"github.com/skep-project/skep/cli/ui/uitest"
	"github.com/skep-project/skep/internal/taskstate"
)

func TestOnlyTheTimeThatAProgramRanProlongsItsFailure(t *testing.T) {
	for name, history := range map[string]func(*uitest.Swarm){
		"a long pull, and two crashes until the database was up": func(s *uitest.Swarm) {
			s.Replace("shop_web", 1, "w01", taskstate.Failed, ago(135)).Task.CreatedAt = ago(435)
			s.Replace("shop_web", 1, "w01", taskstate.Failed, ago(125)).Task.CreatedAt = ago(130)
		},
		"two pulls that failed after minutes": func(s *uitest.Swarm) {
			s.Replace("shop_web", 1, "w01", taskstate.Rejected, ago(310)).Task.CreatedAt = ago(490)
			s.Replace("shop_web", 1, "w01", taskstate.Rejected, ago(125)).Task.CreatedAt = ago(305)
		},
		"a crash at the first start, and a reboot ten minutes later": func(s *uitest.Swarm) {
			s.Replace("shop_web", 1, "w01", taskstate.Failed, ago(730)).Task.CreatedAt = ago(735)
			lost := s.Replace("shop_web", 1, "w01", taskstate.Failed, ago(125)).Task
			lost.CreatedAt, lost.Status.ExitCode, s.Node("w01").Node.Status.RebootedAt = ago(725), nil, ago(126)
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s, err := state.Read(t.Context(), shop(func(s *uitest.Swarm) {
					history(s)
					s.Replace("shop_web", 1, "w01", taskstate.Running, ago(120))
				})().List)
				if err != nil {
					t.Fatal(err)
				}
				if l := summary.Swarm(s); l.Level != summary.Fine {
					t.Errorf("it has run for two minutes since: got %q %q", l.First, l.Second)
				}
			})
		})
	}
}
