package exec

import (
	"context"
	"fmt"

	"github.com/skep-project/skep/internal/filespec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/placeholder"
	"github.com/skep-project/skep/internal/sealed"
	"github.com/skep-project/skep/internal/secretenv"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/internal/teamspec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// ReadFiles returns the contents of the task's secrets and configs, in the order of [Files], and their
// total size. It waits until the node has their data, and expands those that are templates.
func ReadFiles(ctx context.Context, s Spec) (contents []sealed.Secret, size int, err error) {
	read := func(r *modelv1.FileReference) ([]byte, error) {
		x, err := id.FromBytes(r.GetFile())
		if err != nil || s.ReadFile == nil {
			return nil, taskstate.Reject(fmt.Errorf("secret or config %s: this node cannot read it", r.GetName()))
		}
		data, err := s.ReadFile(ctx, x)
		if err != nil {
			return nil, fmt.Errorf("read secret or config %s: %w", r.GetName(), err)
		}
		return data.Reveal(), nil
	}
	for _, r := range filespec.References(s.Template) {
		data, err := read(r)
		if err == nil && r.GetTemplate() {
			data, err = expandReference(s, r, data, read)
		}
		if err != nil {
			return nil, 0, err
		}
		contents, size = append(contents, sealed.NewSecret(data)), size+len(data)
		if size > teamspec.MaxTaskFileBytes && s.HasTeam() {
			return nil, 0, taskstate.Reject(fmt.Errorf("secret or config %s: a task of a team has at most %d MiB of secrets and configs", r.GetName(), teamspec.MaxTaskFileBytes>>20))
		}
	}
	return contents, size, nil
}

// SecretVariables returns the task's secret variables, each as "NAME=value" and a NUL; nothing if it has none. contents is the
// result of [ReadFiles]. Like those, the variables must not reach a disk.
func SecretVariables(s Spec, contents []sealed.Secret) (sealed.Secret, error) {
	if !secretenv.Any(s.Template.GetContainer().GetEnv()) {
		return sealed.Secret{}, nil
	}
	var secrets []string
	for i := range s.Template.GetSecrets() { // they precede the configs
		secrets = append(secrets, string(contents[i].Reveal()))
	}
	all, err := placeholder.SecretVariables(s.Placeholders(), secrets)
	return sealed.NewSecret(all), err
}

// expandReference expands the data of a secret or config that is a template.
func expandReference(s Spec, r *modelv1.FileReference, data []byte, read func(*modelv1.FileReference) ([]byte, error)) ([]byte, error) {
	expanded, err := placeholder.Expand(s.Placeholders())
	if err != nil {
		return nil, err
	}
	t, err := placeholder.ParseFileTemplate(data)
	if err != nil { // the managers accept other templates than this version
		return nil, taskstate.Reject(fmt.Errorf("secret or config %s: %w", r.GetName(), err))
	}
	if s.OneOff != nil { // the job gets the files of its source
		s.Service, _ = id.FromBytes(s.OneOff.GetSource())
		s.ServiceName = s.OneOff.GetSourceName()
	}
	if data, err = t.Expand(s.Placeholders(), expanded.GetContainer(), read); err != nil {
		return nil, fmt.Errorf("secret or config %s: %w", r.GetName(), err)
	}
	return data, nil
}
