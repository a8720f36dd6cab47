package faketest

import (
	"context"

	"github.com/skep-project/skep/internal/teamspec"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// CreateTeam implements the Control service. It reports the services that the team adopts, and stores no team.
func (s *Swarm) CreateTeam(_ context.Context, q *controlv1.CreateTeamRequest) (*controlv1.CreateTeamResponse, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	resp := &controlv1.CreateTeamResponse{Change: &controlv1.TeamChange{Adopted: s.servicesOfTeam(q.GetSpec().GetName())}}
	if q.GetDryRun() {
		return resp, nil
	}
	return resp, s.recordCall("CreateTeam")
}

// GetTeam implements the Control service. Each team exists, and its removal releases the services with its names.
func (s *Swarm) GetTeam(_ context.Context, q *controlv1.GetTeamRequest) (*controlv1.GetTeamResponse, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return &controlv1.GetTeamResponse{Removal: &controlv1.TeamChange{Released: s.servicesOfTeam(q.GetRef())}}, nil
}

// RemoveTeam implements the Control service. It only records the call.
func (s *Swarm) RemoveTeam(context.Context, *controlv1.RemoveTeamRequest) (*controlv1.RemoveTeamResponse, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return &controlv1.RemoveTeamResponse{}, s.recordCall("RemoveTeam")
}

func (s *Swarm) servicesOfTeam(team string) (all []*controlv1.TeamObject) {
	for _, v := range s.Services {
		if name := v.GetService().GetSpec().GetName(); teamspec.InStack(team, name) {
			all = append(all, &controlv1.TeamObject{Kind: "service", Name: name})
		}
	}
	return all
}
