package clitest

import (
	"context"

	"github.com/skep-project/skep/internal/teamspec"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// CreateTeam implements the Control service. It reports the services that the team adopts, and stores no team.
func (s *Swarm) CreateTeam(_ context.Context, q *controlv1.CreateTeamRequest) (*controlv1.CreateTeamResponse, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	resp := &controlv1.CreateTeamResponse{Change: &controlv1.TeamChange{}}
	for _, v := range s.Services {
		if name := v.GetService().GetSpec().GetName(); teamspec.InStack(q.GetSpec().GetName(), name) {
			resp.Change.Adopted = append(resp.Change.Adopted, &controlv1.TeamObject{Kind: "service", Name: name})
		}
	}
	if q.GetDryRun() {
		return resp, nil
	}
	return resp, s.recordCall("CreateTeam")
}
