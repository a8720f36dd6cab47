package control

import (
	"context"

	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// CreateConfig creates a config.
func (s *Server) CreateConfig(ctx context.Context, msg *controlv1.CreateConfigRequest) (*controlv1.CreateConfigResponse, error) {
	x, err := s.createFile(ctx, configs, msg, msg.GetSpec(), msg.GetData())
	return &controlv1.CreateConfigResponse{Id: x}, err
}

// ListConfigs returns the configs that match the filter, by id and without their data.
func (s *Server) ListConfigs(_ context.Context, msg *controlv1.ListConfigsRequest) (*controlv1.ListConfigsResponse, error) {
	files, users, next, err := configs.list(s.snapshot(), msg.GetFilter(), msg.GetPage())
	return &controlv1.ListConfigsResponse{Configs: files, Users: users, NextPage: next}, err
}

// GetConfig returns a config with its data.
func (s *Server) GetConfig(_ context.Context, msg *controlv1.GetConfigRequest) (*controlv1.GetConfigResponse, error) {
	snap := s.snapshot()
	f, err := configs.find(snap, msg.GetRef())
	if err != nil {
		return nil, err
	}
	return &controlv1.GetConfigResponse{Config: f, Users: configs.userViews(snap, f, configs.versions(snap, f))}, nil
}

// UpdateConfig replaces the labels of a config.
func (s *Server) UpdateConfig(ctx context.Context, msg *controlv1.UpdateConfigRequest) (*controlv1.UpdateConfigResponse, error) {
	x, err := s.updateFile(ctx, configs, msg, msg.GetRef(), msg.GetVersion(), msg.GetSpec(), nil)
	return &controlv1.UpdateConfigResponse{Id: x}, err
}

// RotateConfig replaces the data of a config by a next version under the same name.
func (s *Server) RotateConfig(ctx context.Context, msg *controlv1.RotateConfigRequest) (*controlv1.RotateConfigResponse, error) {
	resp, err := s.rotateFile(ctx, configs, msg, false)
	return &controlv1.RotateConfigResponse{Id: resp.GetId(), Users: resp.GetUsers()}, err
}

// RemoveConfig removes a config that no service uses.
func (s *Server) RemoveConfig(ctx context.Context, msg *controlv1.RemoveConfigRequest) (*controlv1.RemoveConfigResponse, error) {
	x, warnings, err := s.removeFile(ctx, configs, msg, msg.GetRef())
	return &controlv1.RemoveConfigResponse{Id: x, Warnings: warnings}, err
}
