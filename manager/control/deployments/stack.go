package deployments

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"

	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/filespec"
	"github.com/skep-project/skep/internal/imageref"
	"github.com/skep-project/skep/internal/servicespec"
	"github.com/skep-project/skep/internal/volumespec"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A stack has what the request for one service needs to know about the rest of its deployment. The plan and the run make the same
// requests with it.
type stack struct {
	control Control
	// versions has the data that the services get, for the secrets and configs that belong to the stack.
	versions map[fileName]version
	auths    []*modelv1.RegistryAuth
	// awaited has the services for whose tasks another one waits.
	awaited map[string]bool
	// contexts has the context of each service that needs one.
	contexts map[string]*controlv1.StackContext
	// isRollback means that no job runs, and that no service has canaries afterwards.
	isRollback bool
}

type fileName struct {
	kind modelv1.FileKind
	name string
}

// String returns, for example, "config shop_page".
func (f fileName) String() string { return filespec.Noun(f.kind) + " " + f.name }

func fileNameOf(f *modelv1.StackFile) fileName { return fileName{f.GetKind(), f.GetSpec().GetName()} }

// A version is one version of a secret or config.
type version struct {
	id     []byte
	number uint64
}

func versionText(number uint64) string { return fmt.Sprint("version ", max(number, 1)) }

// newStack returns the stack of a deployment whose steps for secrets and configs have their versions.
func newStack(control Control, snap *store.Snapshot, d *modelv1.Deployment) *stack {
	s := &stack{control: control, versions: map[fileName]version{}, auths: d.GetRegistryAuths(), awaited: map[string]bool{}, isRollback: d.GetRollbackTo() != 0}
	var services []*modelv1.StackService
	for _, step := range d.GetSteps() {
		if f, status := step.GetFile(), step.GetStatus(); f != nil && len(status.GetObject()) > 0 {
			s.versions[fileNameOf(f)] = version{status.GetObject(), status.GetNumber()}
		}
		if wanted := step.GetService(); wanted != nil {
			services = append(services, wanted)
			for _, on := range wanted.GetDependsOn() {
				s.awaited[on.GetService()] = s.awaited[on.GetService()] || on.GetCondition() != accepted
			}
		}
	}
	s.contexts = contextsOf(snap, services, d.GetLeftServices())
	for _, wanted := range services {
		if s.isRollback {
			s.contexts[nameOf(wanted)] = cmp.Or(s.contexts[nameOf(wanted)], &controlv1.StackContext{})
			s.contexts[nameOf(wanted)].Rollback = true
		}
	}
	return s
}

// authFor returns the credentials for the registry of an image, or nil.
func authFor(auths []*modelv1.RegistryAuth, image string) *modelv1.RegistryAuth {
	for _, auth := range auths {
		if auth.GetRegistry() == imageref.Registry(image) {
			return auth
		}
	}
	return nil
}

// references calls do for each reference of a template to a secret or config of the stack.
func (s *stack) references(t *modelv1.TaskTemplate, do func(fileName, version, *modelv1.FileReference)) {
	for _, kind := range []modelv1.FileKind{secretKind, configKind} {
		for _, r := range filespec.ReferencesOf(kind, t) {
			name := fileName{kind, r.GetName()}
			if v, isOwn := s.versions[name]; isOwn {
				do(name, v, r)
			}
		}
	}
}

// pinVersions makes a template refer to the data of this deployment by id. By name, it could get the data of a rotation or of
// another client.
func (s *stack) pinVersions(t *modelv1.TaskTemplate) {
	s.references(t, func(_ fileName, v version, r *modelv1.FileReference) { r.File = v.id })
}

// An oldVersion is a version in a stored template that is not that of the deployment.
type oldVersion struct {
	fileName
	id []byte
}

// oldVersions returns the secrets and configs of wanted of which a stored template has another version.
func (s *stack) oldVersions(stored, wanted *modelv1.TaskTemplate) (all []oldVersion) {
	s.references(stored, func(name fileName, v version, r *modelv1.FileReference) {
		isListed := slices.ContainsFunc(all, func(o oldVersion) bool { return o.fileName == name })
		if !isListed && !bytes.Equal(r.GetFile(), v.id) && refersTo(wanted, name) {
			all = append(all, oldVersion{name, r.GetFile()})
		}
	})
	return all
}

func refersTo(t *modelv1.TaskTemplate, f fileName) bool {
	return slices.ContainsFunc(filespec.ReferencesOf(f.kind, t), func(r *modelv1.FileReference) bool { return r.GetName() == f.name })
}

func networkRefs(s *modelv1.StackService) (refs []*controlv1.NetworkRef) {
	for _, m := range s.GetNetworks() {
		refs = append(refs, &controlv1.NetworkRef{Ref: m.GetNetwork(), Aliases: m.GetAliases()})
	}
	return refs
}

// contextsOf returns what the admission must know about the other services to decide about the volumes of each one. Services that may
// share a volume, also through a third one, have the same context. A name with a placeholder may be that of any volume.
func contextsOf(snap *store.Snapshot, services []*modelv1.StackService, left []string) map[string]*controlv1.StackContext {
	hasPlaceholders := slices.ContainsFunc(services, func(s *modelv1.StackService) bool {
		return slices.ContainsFunc(namedVolumes(s), servicespec.HasPlaceholders)
	})
	volumesOf := func(s *modelv1.StackService) []string {
		if names := namedVolumes(s); !hasPlaceholders || len(names) == 0 {
			return names
		}
		return []string{"any"}
	}
	users := map[string][]*modelv1.StackService{}
	for _, s := range services {
		for _, volume := range volumesOf(s) {
			users[volume] = append(users[volume], s)
		}
	}
	contexts := map[string]*controlv1.StackContext{}
	var add func(s *modelv1.StackService, to *controlv1.StackContext)
	add = func(s *modelv1.StackService, to *controlv1.StackContext) {
		if contexts[nameOf(s)] != nil || !volumespec.HasNamedVolumes(s.GetTemplate()) {
			return
		}
		contexts[nameOf(s)], to.Services = to, append(to.Services, plannedService(snap, s))
		for _, volume := range volumesOf(s) {
			others := users[volume]
			delete(users, volume)
			for _, other := range others {
				add(other, to)
			}
		}
	}
	for _, s := range services {
		add(s, &controlv1.StackContext{LeftServices: left})
	}
	return contexts
}

func namedVolumes(s *modelv1.StackService) (names []string) {
	for _, m := range s.GetTemplate().GetContainer().GetMounts() {
		if volumespec.IsNamedVolume(m) {
			names = append(names, m.GetSource())
		}
	}
	return names
}

func plannedService(snap *store.Snapshot, s *modelv1.StackService) *controlv1.PlannedService {
	spec, t := s.GetSpec(), s.GetTemplate()
	planned := &modelv1.ServiceSpec{Name: spec.GetName(), Labels: spec.GetLabels(), Mode: spec.GetMode(), Schedule: spec.GetSchedule()}
	if old := serviceNamed(snap, spec.GetName()); old != nil && s.GetDefaultReplicas() && spec.GetReplicated() != nil {
		planned.Mode = old.GetSpec().GetMode()
	}
	return &controlv1.PlannedService{Spec: planned, Template: &modelv1.TaskTemplate{
		Container: &modelv1.ContainerSpec{Mounts: t.GetContainer().GetMounts(), Devices: t.GetContainer().GetDevices()},
		Placement: t.GetPlacement(), Reservations: t.GetReservations(), HostPorts: t.GetHostPorts(),
	}}
}

// stackOf returns the name of the stack in the labels of an object.
func stackOf(labels map[string]string) string { return labels[clusterspec.StackLabel] }
