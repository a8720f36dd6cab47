package stack

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/stack/stackspec"
	"github.com/skep-project/skep/internal/faults"
	"github.com/skep-project/skep/internal/filespec"
	"github.com/skep-project/skep/internal/secretenv"
	"github.com/skep-project/skep/internal/teamspec"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A state contains the objects of the swarm that a stack concerns, by name.
type state struct {
	// services are those of the stack, also those that its files no longer have.
	services map[string]*controlv1.ServiceView
	networks map[string]*modelv1.Network
	secrets  map[string]*modelv1.File
	configs  map[string]*modelv1.File
	// users are the services that use a version of these secrets and configs.
	users []*controlv1.FileUser
	// outside are those of the users that are not in the stack, and use a secret or config of the stack.
	outside []*controlv1.ServiceView
	// team owns the stack. It is nil for a stack of no team.
	team *modelv1.TeamSpec
}

// files returns the secrets or configs.
func (s state) files(kind modelv1.FileKind) map[string]*modelv1.File {
	if kind == modelv1.FileKind_FILE_KIND_SECRET {
		return s.secrets
	}
	return s.configs
}

// usersOf returns the services that use a version of the secret or config named.
func (s state) usersOf(named *modelv1.File) []*controlv1.FileUser {
	return slices.DeleteFunc(slices.Clone(s.users), func(u *controlv1.FileUser) bool { return !bytes.Equal(u.GetFile(), named.GetId()) })
}

// readState reads the objects of the swarm that have the names of the stack's objects, and all services of
// the stack.
func readState(ctx context.Context, api *conn.Conn, stack *stackspec.Stack) (s state, err error) {
	api.Waiting("the managers to list the objects of stack %s", stack.Name)
	if s.team, err = readTeam(ctx, api, stack.Name); err != nil {
		return s, err
	}
	services, err := listServices(ctx, api, inStack(stack.Name))
	if err != nil {
		return s, err
	}
	s.services = byName(services, nameOf)
	maps.DeleteFunc(s.services, func(_ string, v *controlv1.ServiceView) bool {
		return v.GetService().GetSpec().GetLabels()[stackspec.NamespaceLabel] != stack.Name
	})
	var networks, secrets, configs []string
	for _, n := range stack.Networks {
		networks = append(networks, n.Spec.GetName())
	}
	for _, f := range stack.Files {
		if f.Kind == modelv1.FileKind_FILE_KIND_SECRET {
			secrets = append(secrets, f.Spec.GetName())
		} else {
			configs = append(configs, f.Spec.GetName())
		}
	}
	if len(networks) > 0 { // no names would select all objects
		found, err := conn.ListNetworks(ctx, api, &controlv1.Filter{Names: networks})
		if err != nil {
			return s, err
		}
		found = slices.DeleteFunc(found, (*modelv1.Network).GetRemoving)
		s.networks = byName(found, func(n *modelv1.Network) string { return n.GetSpec().GetName() })
	}
	fileName := func(f *modelv1.File) string { return f.GetSpec().GetName() }
	if len(secrets) > 0 {
		found, users, err := conn.ListSecrets(ctx, api, &controlv1.Filter{Names: secrets})
		if err != nil {
			return s, err
		}
		s.secrets, s.users = byName(found, fileName), users
	}
	if len(configs) > 0 {
		found, users, err := conn.ListConfigs(ctx, api, &controlv1.Filter{Names: configs})
		if err != nil {
			return s, err
		}
		s.configs, s.users = byName(found, fileName), append(s.users, users...)
	}
	return s, nil
}

func byName[T any](all []T, name func(T) string) map[string]T {
	out := make(map[string]T, len(all))
	for _, one := range all {
		out[name(one)] = one
	}
	return out
}

// checkState adds the faults that depend on the swarm. plan reports them together with the refusals of the leader.
func (d *deployment) checkState(ctx context.Context) error {
	for _, n := range d.Networks {
		d.checkNetwork(n)
	}
	if err := d.checkEncryption(ctx); err != nil {
		return err
	}
	for _, f := range d.Files {
		if err := d.checkFile(ctx, f); err != nil {
			return err
		}
	}
	if err := d.checkOtherUsers(ctx); err != nil {
		return err
	}
	var created []string
	for _, s := range d.Services {
		if old := d.have.services[s.Spec.GetName()]; old != nil {
			d.fault(s.Path, checkSpecChange(old.GetService().GetSpec(), s))
			d.warnOfOtherVersions(s.Path.With("secrets"), modelv1.FileKind_FILE_KIND_SECRET, old.GetTemplate())
			d.warnOfOtherVersions(s.Path.With("configs"), modelv1.FileKind_FILE_KIND_CONFIG, old.GetTemplate())
		} else {
			created = append(created, s.Spec.GetName())
		}
	}
	if err := d.checkNames(ctx, created); err != nil {
		return err
	}
	if err := d.checkLevel(ctx); err != nil {
		return err
	}
	return d.checkPortsInUse(ctx)
}

// warnOfOtherVersions warns if a service uses another version of a secret or config than the one that has the name, as a job does
// after the deployment of another stack. A deployment compares only the names of those whose data it does not have, such as external ones.
func (d *deployment) warnOfOtherVersions(at stackspec.Path, kind modelv1.FileKind, stored *modelv1.TaskTemplate) {
	for _, r := range filespec.ReferencesOf(kind, stored) {
		f := d.have.files(kind)[r.GetName()]
		if f == nil || d.versionOf(kind, r.GetName()) != nil {
			continue
		}
		if len(r.GetFile()) > 0 && !bytes.Equal(f.GetId(), r.GetFile()) {
			d.streams().Warn(d.describe(stackspec.Fault{Path: at, Text: "the service uses another version of " + r.GetName() +
				"; the next rotation, or a deployment that changes its containers, replaces it"}))
		}
	}
}

// checkNames adds a fault for each new service whose name another service has. names are those of the new
// services.
func (d *deployment) checkNames(ctx context.Context, names []string) error {
	if len(names) == 0 {
		return nil
	}
	found, err := listServices(ctx, d.api, &controlv1.Filter{Names: names})
	others := byName(found, nameOf)
	for _, s := range d.Services {
		if name := s.Spec.GetName(); d.have.services[name] == nil && others[name] != nil {
			d.fault(s.Path, fmt.Errorf("service %s exists, and is not in stack %s", name, d.Name))
		}
	}
	return err
}

// fault adds an error that depends on the swarm.
func (d *deployment) fault(at stackspec.Path, err error) {
	if err != nil {
		d.Faults = append(d.Faults, stackspec.Fault{Path: at, Text: err.Error()})
	}
}

// hasFault reports whether one of the faults has exactly this path.
func hasFault(all []stackspec.Fault, at stackspec.Path) bool {
	return slices.ContainsFunc(all, func(f stackspec.Fault) bool { return slices.Equal(f.Path, at) })
}

// missingFile is [missingNetwork] for a secret or config.
func missingFile(kind, name string) error {
	var f faults.List
	filespec.ValidateName(&f, name)
	return cmp.Or(f.Err("external "+kind), fmt.Errorf("%s %s does not exist; create it with: ctl %s create %s FILE", kind, name, kind, name))
}

// owns reports whether an object with these labels belongs to the stack.
func (d *deployment) owns(labels map[string]string) bool {
	return labels[stackspec.NamespaceLabel] == d.Name
}

// checkFile checks a secret or config that exists or must exist.
func (d *deployment) checkFile(ctx context.Context, f stackspec.File) error {
	kind, name := "secret", f.Spec.GetName()
	if f.Kind == modelv1.FileKind_FILE_KIND_CONFIG {
		kind = "config"
	}
	have := d.have.files(f.Kind)[name]
	foreign := have == nil && d.have.team != nil && !teamspec.Owns(d.have.team, name)
	switch {
	case foreign && f.External:
		d.fault(f.Path, fmt.Errorf("team %s may use only its own %ss; create one, and add: name: %s_%s", d.have.team.GetName(), kind, d.Name, name))
		d.dropReferences(f)
	case foreign && d.isUsed(f):
		d.fault(f.Path, fmt.Errorf("team %s may use only its own %ss; change its name to %s_%s", d.have.team.GetName(), kind, d.Name, name))
		d.dropReferences(f)
	case f.External && have == nil && f.Declared == "":
		d.fault(f.Path, missingFile(kind, name))
	case f.External && hasPlaceholder(have):
		d.warn(f.Path, "secret %s still has its placeholder, because no supplier has replaced the data yet", name)
	case f.External || have == nil:
	case !d.owns(have.GetSpec().GetLabels()):
		d.fault(f.Path, fmt.Errorf("%s %s exists, and is not in stack %s; to use it, replace the other settings by: external: true, name: %s", kind, name, d.Name, name))
	case have.GetSpec().GetTemplateDriver() != f.Spec.GetTemplateDriver():
		d.fault(f.Path, fmt.Errorf("template_driver: that of %s %s never changes; give the %s another name", kind, name, kind))
	default:
		return d.checkData(ctx, f, have)
	}
	return nil
}

func refersTo(f stackspec.File) func(*modelv1.FileReference) bool {
	return func(r *modelv1.FileReference) bool { return r.GetName() == f.Spec.GetName() }
}

func (d *deployment) isUsed(f stackspec.File) bool {
	return slices.ContainsFunc(d.Services, func(s stackspec.Service) bool {
		return slices.ContainsFunc(filespec.ReferencesOf(f.Kind, s.Template), refersTo(f))
	})
}

// dropReferences removes a refused secret or config from the services. The dry run would refuse each use again, with another remedy.
func (d *deployment) dropReferences(f stackspec.File) {
	for _, s := range d.Services {
		if f.Kind == modelv1.FileKind_FILE_KIND_SECRET {
			s.Template.Secrets = slices.DeleteFunc(s.Template.GetSecrets(), refersTo(f))
			s.Template.Container.Env = slices.DeleteFunc(s.Template.GetContainer().GetEnv(), secretenv.Is)
		} else {
			s.Template.Configs = slices.DeleteFunc(s.Template.GetConfigs(), refersTo(f))
		}
	}
}
