package dockerapi

import (
	"bytes"
	"net/http"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func (s *Server) listSecrets(r *http.Request) (response, error) {
	f, err := readFilters(r, "id", "name", "names", "label")
	if err != nil {
		return response{}, err
	}
	all, err := s.secrets(r.Context())
	if err != nil {
		return response{}, err
	}
	out := []swarm.Secret{}
	for _, v := range all {
		if f.matchFile(v) {
			out = append(out, dockerSecret(v))
		}
	}
	return response{body: out}, nil
}

func (f filters) matchFile(v *modelv1.File) bool {
	name := v.GetSpec().GetName()
	return f.hasPrefix("id", idText(v.GetId())) && f.hasPrefix("name", name) && f.hasPrefix("names", name) && f.hasLabels("label", v.GetSpec().GetLabels())
}

func (s *Server) getSecret(r *http.Request) (response, error) {
	resp, err := s.api.GetSecret(r.Context(), &controlv1.GetSecretRequest{Ref: r.PathValue("id")})
	if err != nil {
		return response{}, err
	}
	if resp.GetSecret().GetRemoving() {
		return response{}, notFound("secret", r.PathValue("id"))
	}
	return response{body: dockerSecret(resp.GetSecret())}, nil
}

func (s *Server) createSecret(r *http.Request) (response, error) {
	in, err := readSecret(r, "secret create")
	if err != nil {
		return response{}, err
	}
	resp, err := s.api.CreateSecret(r.Context(), &controlv1.CreateSecretRequest{RequestId: requestID(), Spec: fileSpec(in.Annotations, in.Templating), Data: in.Data})
	if err != nil {
		return response{}, err
	}
	return response{status: http.StatusCreated, body: swarm.SecretCreateResponse{ID: idText(resp.GetId())}}, nil
}

// updateSecret changes the labels of a secret. "docker stack deploy" sends the data again, which must be
// the same.
func (s *Server) updateSecret(r *http.Request) (response, error) {
	version, err := readVersion(r)
	if err != nil {
		return response{}, err
	}
	in, err := readSecret(r, "secret update")
	if err != nil {
		return response{}, err
	}
	_, err = s.api.UpdateSecret(r.Context(), &controlv1.UpdateSecretRequest{
		RequestId: requestID(), Ref: r.PathValue("id"), Version: version, Spec: fileSpec(in.Annotations, in.Templating), SameData: in.Data,
	})
	return response{}, err
}

func (s *Server) removeSecret(r *http.Request) (response, error) {
	_, err := s.api.RemoveSecret(r.Context(), &controlv1.RemoveSecretRequest{RequestId: requestID(), Ref: r.PathValue("id")})
	return response{status: http.StatusNoContent}, err
}

func readSecret(r *http.Request, what string) (swarm.SecretSpec, error) {
	var in swarm.SecretSpec
	if _, err := readBody(r, &in); err != nil {
		return in, err
	}
	return in, checkServed(what, in, swarm.SecretSpec{
		Annotations: in.Annotations, Data: in.Data, Templating: templating(fileSpec(in.Annotations, in.Templating))})
}

func fileSpec(a swarm.Annotations, template *swarm.Driver) *modelv1.FileSpec {
	out := &modelv1.FileSpec{Name: a.Name, Labels: a.Labels}
	if template != nil {
		out.TemplateDriver = template.Name
	}
	return out
}

// templating returns the driver that expands the data, or nil if the data is no template.
func templating(s *modelv1.FileSpec) *swarm.Driver {
	if s.GetTemplateDriver() == "" {
		return nil
	}
	return &swarm.Driver{Name: s.GetTemplateDriver()}
}

func dockerSecret(v *modelv1.File) swarm.Secret {
	return swarm.Secret{ID: idText(v.GetId()), Meta: dockerMeta(v.GetMeta()), Spec: swarm.SecretSpec{
		Annotations: fileAnnotations(v), Templating: templating(v.GetSpec())}}
}

func fileAnnotations(v *modelv1.File) swarm.Annotations {
	return swarm.Annotations{Name: v.GetSpec().GetName(), Labels: orEmpty(v.GetSpec().GetLabels())}
}

func (s *Server) listConfigs(r *http.Request) (response, error) {
	f, err := readFilters(r, "id", "name", "names", "label")
	if err != nil {
		return response{}, err
	}
	all, err := s.configs(r.Context())
	if err != nil {
		return response{}, err
	}
	out := []swarm.Config{}
	for _, v := range all {
		if f.matchFile(v) {
			out = append(out, dockerConfig(v))
		}
	}
	return response{body: out}, nil
}

func (s *Server) getConfig(r *http.Request) (response, error) {
	resp, err := s.api.GetConfig(r.Context(), &controlv1.GetConfigRequest{Ref: r.PathValue("id")})
	if err != nil {
		return response{}, err
	}
	if resp.GetConfig().GetRemoving() {
		return response{}, notFound("config", r.PathValue("id"))
	}
	return response{body: dockerConfig(resp.GetConfig())}, nil
}

func (s *Server) createConfig(r *http.Request) (response, error) {
	in, err := readConfig(r, "config create")
	if err != nil {
		return response{}, err
	}
	resp, err := s.api.CreateConfig(r.Context(), &controlv1.CreateConfigRequest{RequestId: requestID(), Spec: fileSpec(in.Annotations, in.Templating), Data: in.Data})
	if err != nil {
		return response{}, err
	}
	return response{status: http.StatusCreated, body: swarm.ConfigCreateResponse{ID: idText(resp.GetId())}}, nil
}

// updateConfig changes the labels of a config, as updateSecret does.
func (s *Server) updateConfig(r *http.Request) (response, error) {
	version, err := readVersion(r)
	if err != nil {
		return response{}, err
	}
	in, err := readConfig(r, "config update")
	if err != nil {
		return response{}, err
	}
	ref := r.PathValue("id")
	now, err := s.api.GetConfig(r.Context(), &controlv1.GetConfigRequest{Ref: ref})
	if err != nil {
		return response{}, err
	}
	if len(in.Data) > 0 && !bytes.Equal(in.Data, now.GetConfig().GetData()) {
		return response{}, rpc.Refuse(rpc.Errorf(errdefs.ErrInvalidArgument, "config %s: only updates to Labels are allowed, and the data differs", in.Name),
			"create a config with another name, deploy its stack with ctl stack deploy, or replace the data in all services: ctl config rotate "+in.Name+" FILE")
	}
	_, err = s.api.UpdateConfig(r.Context(), &controlv1.UpdateConfigRequest{RequestId: requestID(), Ref: ref, Version: version, Spec: fileSpec(in.Annotations, in.Templating)})
	return response{}, err
}

func (s *Server) removeConfig(r *http.Request) (response, error) {
	_, err := s.api.RemoveConfig(r.Context(), &controlv1.RemoveConfigRequest{RequestId: requestID(), Ref: r.PathValue("id")})
	return response{status: http.StatusNoContent}, err
}

func readConfig(r *http.Request, what string) (swarm.ConfigSpec, error) {
	var in swarm.ConfigSpec
	if _, err := readBody(r, &in); err != nil {
		return in, err
	}
	return in, checkServed(what, in, swarm.ConfigSpec{
		Annotations: in.Annotations, Data: in.Data, Templating: templating(fileSpec(in.Annotations, in.Templating))})
}

func dockerConfig(v *modelv1.File) swarm.Config {
	return swarm.Config{ID: idText(v.GetId()), Meta: dockerMeta(v.GetMeta()), Spec: swarm.ConfigSpec{
		Annotations: fileAnnotations(v), Data: v.GetData(), Templating: templating(v.GetSpec())}}
}
