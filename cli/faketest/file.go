package faketest

import (
	"context"
	"slices"
	"strings"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// fileName returns "secret" or "config".
func fileName(k modelv1.FileKind) string {
	return strings.ToLower(strings.TrimPrefix(k.String(), "FILE_KIND_"))
}

// findFile returns a secret or config. The caller holds the lock.
func (s *Swarm) findFile(k modelv1.FileKind, ref string) (*modelv1.File, error) {
	all := slices.DeleteFunc(slices.Clone(s.Files), func(f *modelv1.File) bool { return f.GetKind() != k })
	return find(fileName(k), all, ref, func(f *modelv1.File) []string { return []string{formatter.ID(f.GetId()), f.GetSpec().GetName()} })
}

func (s *Swarm) createFile(method string, k modelv1.FileKind, spec *modelv1.FileSpec, data []byte) (*modelv1.File, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.recordCall(method); err != nil {
		return nil, err
	}
	at := Ago(0)
	f := &modelv1.File{Meta: &modelv1.Meta{Version: 7, CreatedAt: at, UpdatedAt: at}, Id: ID(fileName(k) + " " + spec.GetName()), Kind: k, Spec: spec, Data: data}
	s.Files = append(s.Files, f)
	return f, nil
}

func (s *Swarm) listFiles(method string, k modelv1.FileKind, filter *controlv1.Filter, page *controlv1.Page) ([]*modelv1.File, []*controlv1.FileUser, []byte, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	matching := slices.DeleteFunc(slices.Clone(s.Files), func(f *modelv1.File) bool {
		return f.GetKind() != k || !passes(filter, f.GetSpec().GetName(), f.GetSpec().GetLabels())
	})
	files, next := onePage(page, matching)
	return files, s.fileUsers(files...), next, s.recordCall(method)
}

// getFile returns a config with its data, and a secret without.
func (s *Swarm) getFile(method string, k modelv1.FileKind, ref string) (*modelv1.File, []*controlv1.FileUser, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.recordCall(method); err != nil {
		return nil, nil, err
	}
	f, err := s.findFile(k, ref)
	f = proto.CloneOf(f)
	if f != nil && k == modelv1.FileKind_FILE_KIND_SECRET {
		f.Data = nil
	}
	if err != nil {
		return nil, nil, err
	}
	return f, s.fileUsers(f), nil
}

func (s *Swarm) removeFile(method string, k modelv1.FileKind, ref string) (*modelv1.File, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.recordCall(method); err != nil {
		return nil, err
	}
	f, err := s.findFile(k, ref)
	if err != nil {
		return nil, err
	}
	for _, v := range s.Services {
		if slices.ContainsFunc(slices.Concat(v.GetTemplate().GetSecrets(), v.GetTemplate().GetConfigs()), func(r *modelv1.FileReference) bool { return slices.Equal(r.GetFile(), f.GetId()) }) {
			return nil, rpc.Errorf(errdefs.ErrFailedPrecondition, "%s %s is in use by service %s", fileName(k), f.GetSpec().GetName(), v.GetService().GetSpec().GetName())
		}
	}
	s.Files = slices.DeleteFunc(s.Files, func(o *modelv1.File) bool { return o == f })
	return f, nil
}

// resolveFiles fills in the references of a template to secrets and configs. The caller holds the
// lock.
func (s *Swarm) resolveFiles(t *modelv1.TaskTemplate) error {
	for k, refs := range map[modelv1.FileKind][]*modelv1.FileReference{modelv1.FileKind_FILE_KIND_SECRET: t.GetSecrets(), modelv1.FileKind_FILE_KIND_CONFIG: t.GetConfigs()} {
		for _, r := range refs {
			f, err := s.findFile(k, r.GetName())
			if err != nil {
				return err
			}
			dir := map[modelv1.FileKind]string{modelv1.FileKind_FILE_KIND_SECRET: "/run/secrets/", modelv1.FileKind_FILE_KIND_CONFIG: "/"}[k]
			if r.File = f.GetId(); r.GetTarget() == "" {
				r.Target = dir + r.GetName()
			}
			if r.Mode == nil {
				r.Mode = new(uint32(0o444))
			}
		}
	}
	return nil
}

// CreateSecret implements the Control service.
func (s *Swarm) CreateSecret(_ context.Context, q *controlv1.CreateSecretRequest) (*controlv1.CreateSecretResponse, error) {
	f, err := s.createFile("CreateSecret", modelv1.FileKind_FILE_KIND_SECRET, q.GetSpec(), q.GetData())
	return &controlv1.CreateSecretResponse{Id: f.GetId()}, err
}

// ListSecrets implements the Control service. It filters by name and label.
func (s *Swarm) ListSecrets(_ context.Context, q *controlv1.ListSecretsRequest) (*controlv1.ListSecretsResponse, error) {
	files, users, next, err := s.listFiles("ListSecrets", modelv1.FileKind_FILE_KIND_SECRET, q.GetFilter(), q.GetPage())
	return &controlv1.ListSecretsResponse{Secrets: files, Users: users, NextPage: next}, err
}

// GetSecret implements the Control service.
func (s *Swarm) GetSecret(_ context.Context, q *controlv1.GetSecretRequest) (*controlv1.GetSecretResponse, error) {
	f, users, err := s.getFile("GetSecret", modelv1.FileKind_FILE_KIND_SECRET, q.GetRef())
	return &controlv1.GetSecretResponse{Secret: f, Users: users}, err
}

// RemoveSecret implements the Control service.
func (s *Swarm) RemoveSecret(_ context.Context, q *controlv1.RemoveSecretRequest) (*controlv1.RemoveSecretResponse, error) {
	f, err := s.removeFile("RemoveSecret", modelv1.FileKind_FILE_KIND_SECRET, q.GetRef())
	return &controlv1.RemoveSecretResponse{Id: f.GetId()}, err
}

// CreateConfig implements the Control service.
func (s *Swarm) CreateConfig(_ context.Context, q *controlv1.CreateConfigRequest) (*controlv1.CreateConfigResponse, error) {
	f, err := s.createFile("CreateConfig", modelv1.FileKind_FILE_KIND_CONFIG, q.GetSpec(), q.GetData())
	return &controlv1.CreateConfigResponse{Id: f.GetId()}, err
}

// ListConfigs implements the Control service. It filters by name and label.
func (s *Swarm) ListConfigs(_ context.Context, q *controlv1.ListConfigsRequest) (*controlv1.ListConfigsResponse, error) {
	files, users, next, err := s.listFiles("ListConfigs", modelv1.FileKind_FILE_KIND_CONFIG, q.GetFilter(), q.GetPage())
	return &controlv1.ListConfigsResponse{Configs: files, Users: users, NextPage: next}, err
}

// GetConfig implements the Control service.
func (s *Swarm) GetConfig(_ context.Context, q *controlv1.GetConfigRequest) (*controlv1.GetConfigResponse, error) {
	f, users, err := s.getFile("GetConfig", modelv1.FileKind_FILE_KIND_CONFIG, q.GetRef())
	return &controlv1.GetConfigResponse{Config: f, Users: users}, err
}

// RemoveConfig implements the Control service.
func (s *Swarm) RemoveConfig(_ context.Context, q *controlv1.RemoveConfigRequest) (*controlv1.RemoveConfigResponse, error) {
	f, err := s.removeFile("RemoveConfig", modelv1.FileKind_FILE_KIND_CONFIG, q.GetRef())
	return &controlv1.RemoveConfigResponse{Id: f.GetId()}, err
}
