package server

import (
	"strings"
	"testing"

	"github.com/skep-project/skep/cli/ui/uitest"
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
