package server

import (
	"strings"
	"testing"

	"github.com/skep-project/skep/cli/ui/uitest"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

func TestAnOperatorSeesACanaryAndPromotesTheRevisionOfTheForm(t *testing.T) {
	const path = "/services/shop_web/promote"
	serve(t, uitest.Canary, func(s *site) {
		for _, c := range [][2]string{
			{"/", "canary waits for its promotion"},
			{"/events", "has a canary that waits"},
			{"/services/shop_web", "Version 4.19.0 runs in 1 of 12 tasks as a canary"},
			{"/services/shop_web", path},
			{"/services/shop_web/restart", "1 task is replaced."},
			{"/services/shop_api/promote", "This does not apply now."},
			{path, "11 tasks are replaced, 2 at a time."},
		} {
			if !strings.Contains(s.get(c[0]), c[1]) {
				t.Errorf("%s lacks %q", c[0], c[1])
			}
		}
		form := s.fill(path)
		s.swarm.Edit(func(s *uitest.Swarm) { s.Service("shop_web").Service.Target = 3 })
		s.post(path, form)
		if got := s.changes(); len(got) != 1 || got[0].(*controlv1.PromoteServiceRequest).GetRevision() != 2 {
			t.Errorf("got the changes %v, want a promotion of revision 2", got)
		}
	})
}
