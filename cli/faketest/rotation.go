package faketest

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// references returns the secrets or configs of a template.
func references(k modelv1.FileKind, t *modelv1.TaskTemplate) []*modelv1.FileReference {
	if k == modelv1.FileKind_FILE_KIND_SECRET {
		return t.GetSecrets()
	}
	return t.GetConfigs()
}

// fileUsers returns the services that use a secret or config. The caller holds the lock.
func (s *Swarm) fileUsers(files ...*modelv1.File) (out []*controlv1.FileUser) {
	for _, f := range files {
		for _, v := range s.Services {
			if slices.ContainsFunc(references(f.GetKind(), v.GetTemplate()), func(r *modelv1.FileReference) bool { return bytes.Equal(r.GetFile(), f.GetId()) }) {
				out = append(out, &controlv1.FileUser{File: f.GetId(), Service: v.GetService().GetId(), Name: v.GetService().GetSpec().GetName(), Number: max(f.GetNumber(), 1)})
			}
		}
	}
	return out
}

// rotateFile completes a rotation at once, or fails it with RotationFailure.
func (s *Swarm) rotateFile(method string, k modelv1.FileKind, ref string, data []byte) ([]byte, []*controlv1.FileUser, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.recordCall(method); err != nil {
		return nil, nil, err
	}
	f, err := s.findFile(k, ref)
	if err != nil {
		return nil, nil, err
	}
	number, at := max(f.GetNumber(), 1)+1, Ago(0)
	next := &modelv1.File{Meta: &modelv1.Meta{Version: 8, CreatedAt: at, UpdatedAt: at}, Id: ID(fmt.Sprint(fileName(k), f.GetSpec().GetName(), number)), Kind: k, Spec: f.GetSpec(), Data: data, Number: number}
	if s.RotationFailure != "" {
		f.Rotation = &modelv1.FileRotation{Next: next.GetId(), State: modelv1.FileRotationState_FILE_ROTATION_STATE_FAILED, By: "user:alice", StartedAt: Ago(time.Minute), EndedAt: at, Message: s.RotationFailure}
		return next.GetId(), s.fileUsers(f), nil
	}
	for _, u := range s.fileUsers(f) {
		v, _ := s.service(u.GetName()) // it is in the list of services
		for _, r := range references(k, v.GetTemplate()) {
			if bytes.Equal(r.GetFile(), f.GetId()) {
				r.File = next.GetId()
			}
		}
		svc := v.GetService()
		svc.LastRevision++
		svc.Previous, svc.Current, svc.Target = svc.GetCurrent(), svc.GetLastRevision(), svc.GetLastRevision()
		svc.Update = &modelv1.UpdateStatus{State: modelv1.UpdateState_UPDATE_STATE_COMPLETED, Message: "update completed"}
		s.updateTasks(v)
	}
	s.Files[slices.Index(s.Files, f)] = next
	return next.GetId(), s.fileUsers(next), nil
}

func (s *Swarm) updateFile(method string, k modelv1.FileKind, ref string, version uint64, spec *modelv1.FileSpec, sameData []byte) ([]byte, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.recordCall(method); err != nil {
		return nil, err
	}
	f, err := s.findFile(k, ref)
	switch {
	case err != nil:
		return nil, err
	case f.GetMeta().GetVersion() != version:
		return nil, rpc.Errorf(errdefs.ErrAborted, "update out of sequence")
	case len(sameData) > 0 && !bytes.Equal(sameData, f.GetData()):
		return nil, rpc.Refuse(rpc.Errorf(errdefs.ErrInvalidArgument, "%s %s: only its labels can change, and its data differs", fileName(k), ref),
			"replace its data in all services with: ctl "+fileName(k)+" rotate "+f.GetSpec().GetName()+" FILE")
	}
	f.Spec.Labels = spec.GetLabels()
	f.Meta.Version++
	return f.GetId(), nil
}

// RotateSecret implements the Control service.
func (s *Swarm) RotateSecret(_ context.Context, q *controlv1.RotateSecretRequest) (*controlv1.RotateSecretResponse, error) {
	x, users, err := s.rotateFile("RotateSecret", modelv1.FileKind_FILE_KIND_SECRET, q.GetRef(), q.GetData())
	return &controlv1.RotateSecretResponse{Id: x, Users: users}, err
}

// GetSecretRotation implements the Control service. Each call brings a rotation in progress one state closer to its failure.
func (s *Swarm) GetSecretRotation(_ context.Context, q *controlv1.GetSecretRotationRequest) (*controlv1.GetSecretRotationResponse, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.recordCall("GetSecretRotation"); err != nil {
		return nil, err
	}
	f, err := s.findFile(modelv1.FileKind_FILE_KIND_SECRET, q.GetRef())
	if r := f.GetRotation(); r != nil && r.GetState() != modelv1.FileRotationState_FILE_ROTATION_STATE_FAILED {
		f.Rotation = &modelv1.FileRotation{Next: r.GetNext(), State: r.GetState() + 1}
	}
	return &controlv1.GetSecretRotationResponse{Id: f.GetId(), Rotation: f.GetRotation()}, err
}

// RotateConfig implements the Control service.
func (s *Swarm) RotateConfig(_ context.Context, q *controlv1.RotateConfigRequest) (*controlv1.RotateConfigResponse, error) {
	x, users, err := s.rotateFile("RotateConfig", modelv1.FileKind_FILE_KIND_CONFIG, q.GetRef(), q.GetData())
	return &controlv1.RotateConfigResponse{Id: x, Users: users}, err
}

// UpdateSecret implements the Control service.
func (s *Swarm) UpdateSecret(_ context.Context, q *controlv1.UpdateSecretRequest) (*controlv1.UpdateSecretResponse, error) {
	x, err := s.updateFile("UpdateSecret", modelv1.FileKind_FILE_KIND_SECRET, q.GetRef(), q.GetVersion(), q.GetSpec(), q.GetSameData())
	return &controlv1.UpdateSecretResponse{Id: x}, err
}

// UpdateConfig implements the Control service.
func (s *Swarm) UpdateConfig(_ context.Context, q *controlv1.UpdateConfigRequest) (*controlv1.UpdateConfigResponse, error) {
	x, err := s.updateFile("UpdateConfig", modelv1.FileKind_FILE_KIND_CONFIG, q.GetRef(), q.GetVersion(), q.GetSpec(), nil)
	return &controlv1.UpdateConfigResponse{Id: x}, err
}

// CompareFile implements the Control service. It knows only the version that has the name.
func (s *Swarm) CompareFile(_ context.Context, q *controlv1.CompareFileRequest) (*controlv1.CompareFileResponse, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.recordCall("CompareFile"); err != nil {
		return nil, err
	}
	f, err := s.findFile(q.GetKind(), q.GetRef())
	if err != nil || !bytes.Equal(f.GetData(), q.GetData()) {
		return &controlv1.CompareFileResponse{}, err
	}
	return &controlv1.CompareFileResponse{Version: f.GetId()}, nil
}
