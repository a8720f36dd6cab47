package control

import (
	"context"

	"github.com/skep-project/skep/internal/filespec"
	"github.com/skep-project/skep/internal/servicestatus"
	"github.com/skep-project/skep/manager/control/status"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// CreateSecret creates a secret.
func (s *Server) CreateSecret(ctx context.Context, msg *controlv1.CreateSecretRequest) (*controlv1.CreateSecretResponse, error) {
	x, err := s.createFile(ctx, secrets, msg, msg.GetSpec(), msg.GetData())
	return &controlv1.CreateSecretResponse{Id: x}, err
}

// ListSecrets returns the secrets that match the filter, by id and without their data.
func (s *Server) ListSecrets(_ context.Context, msg *controlv1.ListSecretsRequest) (*controlv1.ListSecretsResponse, error) {
	files, users, next, err := secrets.list(s.snapshot(), msg.GetFilter(), msg.GetPage())
	return &controlv1.ListSecretsResponse{Secrets: files, Users: users, NextPage: next}, err
}

// GetSecret returns a secret without its data.
func (s *Server) GetSecret(_ context.Context, msg *controlv1.GetSecretRequest) (*controlv1.GetSecretResponse, error) {
	snap := s.snapshot()
	f, err := secrets.find(snap, msg.GetRef())
	if err != nil {
		return nil, err
	}
	return &controlv1.GetSecretResponse{Secret: store.WithoutData(f), Users: secrets.userViews(snap, f, secrets.versions(snap, f))}, nil
}

// UpdateSecret replaces the labels of a secret.
func (s *Server) UpdateSecret(ctx context.Context, msg *controlv1.UpdateSecretRequest) (*controlv1.UpdateSecretResponse, error) {
	x, err := s.updateFile(ctx, secrets, msg, msg.GetRef(), msg.GetVersion(), msg.GetSpec(), msg.GetSameData())
	return &controlv1.UpdateSecretResponse{Id: x}, err
}

// RotateSecret replaces the data of a secret by a next version under the same name.
func (s *Server) RotateSecret(ctx context.Context, msg *controlv1.RotateSecretRequest) (*controlv1.RotateSecretResponse, error) {
	if onlySupplies(ctx) {
		if err := s.waitForOwner(ctx, msg.GetRef()); err != nil {
			return nil, err
		}
	}
	return s.rotateFile(ctx, secrets, msg, msg.GetIfChanged())
}

// GetSecretRotation returns the rotation of a secret that is in progress or has failed.
func (s *Server) GetSecretRotation(ctx context.Context, msg *controlv1.GetSecretRotationRequest) (*controlv1.GetSecretRotationResponse, error) {
	snap := s.snapshot()
	f, err := secrets.findToRotate(ctx, snap, msg.GetRef())
	if err != nil {
		return nil, err
	}
	resp := &controlv1.GetSecretRotationResponse{Id: f.GetId(), Rotation: f.GetRotation()}
	if onlySupplies(ctx) {
		resp.Rotation = rotationForSupplier(f.GetRotation())
	}
	if !filespec.IsRotating(f) {
		statuses := status.NewReader(snap)
		for _, u := range secrets.users(snap, secrets.versions(snap, f)) {
			resp.Stragglers += servicestatus.Stragglers(u.service, statuses.Of(u.service).ServiceStatus)
		}
	}
	return resp, nil
}

// RemoveSecret removes a secret that no service uses.
func (s *Server) RemoveSecret(ctx context.Context, msg *controlv1.RemoveSecretRequest) (*controlv1.RemoveSecretResponse, error) {
	x, warnings, err := s.removeFile(ctx, secrets, msg, msg.GetRef())
	return &controlv1.RemoveSecretResponse{Id: x, Warnings: warnings}, err
}
