package faketest

import (
	"context"
	"slices"

	"github.com/skep-project/skep/cli/formatter"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func (s *Swarm) user(ref string) (*modelv1.User, error) {
	return find("user", s.Users, ref, func(u *modelv1.User) []string { return []string{formatter.ID(u.GetId()), u.GetName()} })
}

// GetUser implements the Control service.
func (s *Swarm) GetUser(_ context.Context, q *controlv1.GetUserRequest) (*controlv1.GetUserResponse, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	u, err := s.user(q.GetRef())
	return &controlv1.GetUserResponse{User: u}, err
}

// RemoveUser implements the Control service.
func (s *Swarm) RemoveUser(_ context.Context, q *controlv1.RemoveUserRequest) (*controlv1.RemoveUserResponse, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	u, err := s.user(q.GetRef())
	if err != nil {
		return nil, err
	}
	s.Users = slices.DeleteFunc(s.Users, func(o *modelv1.User) bool { return o == u })
	return &controlv1.RemoveUserResponse{Id: u.GetId()}, s.recordCall("RemoveUser")
}
