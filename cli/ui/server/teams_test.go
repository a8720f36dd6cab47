package server

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/skep-project/skep/cli/ui/state"
	"github.com/skep-project/skep/cli/ui/uitest"
	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

func TestTheUserOfTeamsGetsTheActionsOfTheRoleInEachTeam(t *testing.T) {
	serve(t, uitest.Member, func(s *site) {
		for _, tt := range []struct {
			page, action string
			want         bool
		}{
			{"/services/shop_web", "/services/shop_web/scale", true},
			{"/services/monitoring_grafana", "/services/monitoring_grafana/scale", false},
			{"/nodes/w06", "/nodes/w06/drain", false},
			{"/nodes", "/balance", false},
		} {
			offered, status := strings.Contains(s.get(tt.page), tt.action), s.post(tt.action, s.fill(tt.action)).Code
			if offered != tt.want || (status != http.StatusForbidden) != tt.want {
				t.Errorf("%s: offered %v with status %d, want permitted: %v", tt.action, offered, status, tt.want)
			}
		}
	})
}

func TestThePageOfATeamCallsOnlyMethodsThatAreOpenToTeams(t *testing.T) {
	all, err := rpc.Actions(&controlv1.Control_ServiceDesc)
	if err != nil {
		t.Fatal(err)
	}
	serve(t, uitest.Member, func(s *site) {
		for _, path := range append(views("shop", "shop_web", "m1"), "/network?from=shop_web&to=shop_api") {
			s.get(path)
		}
		if _, err := state.Read(s.Context(), s.swarm.List); err != nil {
			t.Fatal(err)
		}
		s.swarm.Edit(func(swarm *uitest.Swarm) {
			for _, a := range all {
				if n := swarm.Calls[a.Method]; n > 0 && !a.Teams {
					t.Errorf("%d calls of %s, want none", n, a.Method)
				}
			}
		})
	})
}

func TestTheLinkToTeamsAppearsWithTheFirstTeam(t *testing.T) {
	serve(t, uitest.Healthy, func(s *site) {
		page := s.get("/")
		tb := s.follow(page)
		s.swarm.Edit(func(swarm *uitest.Swarm) {
			swarm.Teams = uitest.Teams().Teams
			swarm.Event(uitest.Ago(0), "team", "create", "shop", "")
		})
		if before, after := strings.Contains(page, "/teams"), strings.Contains(tb.read(3*time.Second), "/teams"); before || !after {
			t.Errorf("the link is there before: %v, and after: %v; want only after", before, after)
		}
	})
}
