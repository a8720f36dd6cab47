package server

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-project/skep/cli/ui/uitest"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestOnlyAnAdminOfTheWholeSwarmGetsTheViewSecurity(t *testing.T) {
	for name, tt := range map[string]struct {
		role   modelv1.UserRole
		grants []*modelv1.Grant
		want   bool
	}{
		"an admin":           {role: modelv1.UserRole_USER_ROLE_ADMIN, want: true},
		"an operator":        {role: modelv1.UserRole_USER_ROLE_OPERATOR},
		"the user of a team": {role: modelv1.UserRole_USER_ROLE_OPERATOR, grants: uitest.Member().Grants},
	} {
		weak := func() *uitest.Swarm {
			s := uitest.Weak()
			s.Grants = tt.grants
			return s
		}
		serve(t, weak, func(s *site) {
			s.Viewer.Role = tt.role
			if link, list := strings.Contains(s.get("/"), "/security"), strings.Contains(s.get("/security"), "autolock"); link != tt.want || list != tt.want {
				t.Errorf("%s: has the link: %v, sees the findings: %v, want %v", name, link, list, tt.want)
			}
		})
	}
}

func TestSecurityHasAllChecksOfTheCommand(t *testing.T) {
	serve(t, uitest.Weak, func(s *site) {
		s.wantOnPage("/security", `aria-label="node-loss"`, "volume-backups, registry-loss.")
		s.swarm.Edit(func(s *uitest.Swarm) {
			s.Checks = slices.DeleteFunc(s.Checks, func(c *controlv1.SwarmCheck) bool { return c.GetName() == "registry-loss" })
		})
		s.wantOnPage("/security", "Not checked, because the manager is too old: registry-loss.")
	})
}

func TestALargeSwarmGetsItsSlowChecksLaterAndSeldom(t *testing.T) {
	serve(t, func() *uitest.Swarm {
		s := uitest.Weak()
		s.AddService("many", "1", maxQuickTasks)
		return s
	}, func(s *site) {
		page := s.get("/security")
		s.wantTexts("the page", page, "autolock", "Not checked yet: volume-backups, node-loss, registry-loss.")
		sent := s.follow(page).read(35 * time.Second)
		s.wantTexts("the last patch", sent[strings.LastIndex(sent, `id="findings"`):], `aria-label="node-loss"`, "losses are from")
		s.swarm.Edit(func(s *uitest.Swarm) {
			if got := s.Calls["CheckSwarm node-loss"]; got != 1 {
				t.Errorf("node-loss has run %d times, want once", got)
			}
		})
	})
}

func TestSecurityGetsItsFindingsWhenTheQuorumHasReturned(t *testing.T) {
	serve(t, uitest.Weak, func(s *site) {
		silence := func(d time.Duration) {
			s.swarm.Edit(func(s *uitest.Swarm) {
				for _, m := range s.Managers {
					m.Silence = d
				}
			})
			time.Sleep(5 * time.Second)
		}
		silence(time.Minute)
		page := s.get("/security")
		s.wantTexts("the page", page, "The swarm has no leader.")
		silence(0)
		sent := s.follow(page).read(time.Second)
		s.wantTexts("the stream", sent, `aria-label="autolock"`, "on-call")
		for _, id := range patched(sent) {
			s.wantTexts("the page", page, ` id="`+id+`"`)
		}
	})
}
