package uitest

import (
	"context"
	"slices"

	"google.golang.org/grpc"

	"github.com/skep-project/skep/internal/teamspec"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// Teams returns the swarm of Healthy with two teams, of which one has reached a limit.
func Teams() *Swarm {
	s := Healthy()
	s.addTeam(&modelv1.TeamSpec{
		Name: "shop", Stacks: []string{"blog"}, Allow: []string{"network=edge", "network=data", "host=shop.example.com", "bind=/etc/shop:ro"},
		Limits: &modelv1.TeamAmounts{MemoryBytes: new(int64(30 << 30))},
	}, teamspec.Use{Tasks: 48, MemoryBytes: 30 << 30, NanoCPUs: 25e8, Objects: 11, FileBytes: 2048})
	s.addTeam(&modelv1.TeamSpec{Name: "monitoring", Allow: []string{"port=3000"}}, teamspec.Use{Tasks: 14, MemoryBytes: 7 << 30, Objects: 4, Ports: 1})
	return s
}

// Member returns the swarm of Teams as the managers show it to an operator in shop, who is a viewer in monitoring.
func Member() *Swarm {
	s := Teams()
	s.Grants = []*modelv1.Grant{{Team: "shop", Role: modelv1.UserRole_USER_ROLE_OPERATOR}, {Team: "monitoring", Role: modelv1.UserRole_USER_ROLE_VIEWER}}
	hidden := func(name string) bool {
		return !teamspec.InStack("shop", name) && !teamspec.InStack("monitoring", name)
	}
	s.Services = slices.DeleteFunc(s.Services, func(v *controlv1.ServiceView) bool { return hidden(v.GetService().GetSpec().GetName()) })
	s.Tasks = slices.DeleteFunc(s.Tasks, func(t *controlv1.TaskView) bool { return hidden(t.GetServiceName()) })
	s.Events = slices.DeleteFunc(s.Events, func(e *controlv1.WatchEventsResponse) bool { return hidden(e.GetEvents()[0].GetName()) })
	for _, n := range s.Nodes {
		n.Node.Current = nil
	}
	return s
}

// Role returns the highest role of the user.
func (s *Swarm) Role() modelv1.UserRole {
	if len(s.Grants) > 0 {
		return s.Grants[0].GetRole()
	}
	return modelv1.UserRole_USER_ROLE_ADMIN
}

func (s *Swarm) addTeam(team *modelv1.TeamSpec, use teamspec.Use) {
	team, _ = teamspec.Complete(team) // the invented teams are valid
	s.Teams = append(s.Teams, &controlv1.TeamView{Team: &modelv1.Team{Id: ID("team " + team.GetName()), Spec: team}, Use: use.Amounts()})
}

// ListTeams implements the Control service.
func (m *Manager) ListTeams(ctx context.Context, _ *controlv1.ListTeamsRequest, _ ...grpc.CallOption) (*controlv1.ListTeamsResponse, error) {
	return call(ctx, m, "ListTeams", func(s *Swarm) *controlv1.ListTeamsResponse { return &controlv1.ListTeamsResponse{Teams: s.Teams} })
}
