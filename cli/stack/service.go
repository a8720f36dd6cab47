package stack

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/progress"
	"github.com/skep-project/skep/cli/stack/stackspec"
	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/containerspec"
	"github.com/skep-project/skep/internal/convergence"
	"github.com/skep-project/skep/internal/imagepin"
	"github.com/skep-project/skep/internal/phrase"
	"github.com/skep-project/skep/internal/portspec"
	"github.com/skep-project/skep/internal/rollout"
	"github.com/skep-project/skep/internal/servicemode"
	"github.com/skep-project/skep/internal/servicespec"
	"github.com/skep-project/skep/internal/teamspec"
	"github.com/skep-project/skep/internal/volumespec"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// The values of --resolve-image.
const (
	resolveAlways  = "always"
	resolveChanged = "changed"
	resolveNever   = "never"
)

// service returns the action that creates or updates a service, or one without a step if nothing changes.
func (d *deployment) service(ctx context.Context, s stackspec.Service) (action, error) {
	name := s.Spec.GetName()
	old := d.have.services[name]
	if err := d.readOutdatedRuns(ctx, old); err != nil {
		return action{}, err
	}
	if d.onlyShows {
		old = d.assumeHiddenValues(old, s)
	}
	auth, err := d.pinImage(ctx, s, old)
	if err != nil {
		return action{}, err
	}
	stack := d.contextOf(s)
	plan := func(now *controlv1.ServiceView) (update, error) {
		u, err := d.newUpdate(now, s)
		if err == nil {
			u.request.Stack = stack
		}
		return u, err
	}
	if old == nil {
		differences := compare(nil, settingsOf(s.Spec).with(templateSettings(s.Template), refSettings(s.Networks)))
		if s.RunOnDeploy {
			differences = append(differences, newRun("the job is new"))
		}
		request := &controlv1.CreateServiceRequest{RequestId: conn.RequestID(), Spec: s.Spec, Template: s.Template, Networks: s.Networks, RegistryAuth: auth, Stack: stack}
		create := step{"Creating service " + name, func(ctx context.Context) error { return d.createService(ctx, s, request, plan) }}
		return action{step: create, sign: "+", object: "service " + name, differences: differences,
			change: &controlv1.TrialChange{Request: &controlv1.TrialChange_CreateService{CreateService: request}}}, nil
	}
	u, err := plan(old)
	if err != nil {
		return action{}, err
	}
	if mode := u.request.GetSpec().GetReplicated(); s.DefaultReplicas && mode != nil && mode.GetReplicas() == 0 {
		d.warn(s.Path, "service %s stays at 0 replicas, because the file has no deploy.replicas; to start it: ctl service scale %[1]s=1", name)
	}
	if len(u.keptLimits) > 0 {
		d.warn(s.Path.With("ports"), "%s", portspec.KeptWarning(u.keptLimits, "x-skep: {from: all}"))
	}
	if len(u.differences) == 0 && !u.hasPassword && auth == nil {
		d.await(progress.Member{ID: string(old.GetService().GetId()), Name: name, Goal: u.goal, Unchanged: true}, u.revision, plan)
		return action{leavesCanaries: u.leavesCanaries}, nil
	}
	a := action{step: step{do: func(ctx context.Context) error { return d.updateService(ctx, u, plan) }}, differences: u.differences, leavesCanaries: u.leavesCanaries}
	u.request.RegistryAuth, a.change = auth, &controlv1.TrialChange{Request: &controlv1.TrialChange_UpdateService{UpdateService: u.request}}
	if len(u.differences) > 0 {
		a.text, a.sign, a.object = "Updating service "+name, "~", "service "+name
	}
	return a, nil
}

// pinImage replaces the image of a service by the one that it should run, with its digest and platforms, and returns the
// credentials for its registry. An image that the service has already keeps its digest if it cannot be resolved, or
// should not be.
func (d *deployment) pinImage(ctx context.Context, s stackspec.Service, old *controlv1.ServiceView) (auth *modelv1.RegistryAuth, err error) {
	typed, stored := s.Spec.GetLabels()[stackspec.ImageLabel], old.GetTemplate().GetContainer().GetImage()
	same := imagepin.SameTag(stored, typed) // the label with the typed image stays after a rollback and "service update --image"
	if d.c.Bool("with-registry-auth") && len(d.Faults) == 0 {
		if auth, err = d.images.Credentials(ctx, typed, "so nodes pull its images without credentials"); err != nil {
			return nil, err
		}
	}
	image, service := typed, ""
	if !same || strings.Contains(stored, "@") { // to add a digest to an unchanged image would replace the tasks
		service = old.GetService().GetSpec().GetName()
	}
	mode := d.c.String("resolve-image")
	if len(d.Faults) > 0 { // only the dry run follows, so the report need not wait for a registry
		mode = resolveNever
	}
	if mode == resolveAlways || mode == resolveChanged && !same {
		image, err = d.images.Pin(ctx, typed, stored, service, auth)
		if errors.Is(err, imagepin.ErrNoAnswer) {
			d.fault(s.Path.With("image"), fmt.Errorf("%w; to use the image that each node has under this name, add --resolve-image never", err))
			image = typed
		} else if err != nil {
			return nil, err
		}
	}
	if same && !strings.Contains(image, "@") {
		image = stored
	}
	s.Template.Container.Image = image
	if mode != resolveNever && !imagepin.SameImage(s.Template, old.GetTemplate()) {
		clusterspec.SetPlatforms(s.Template, d.images.Platforms(ctx, image, service, auth))
	}
	return auth, nil
}

func (d *deployment) createService(ctx context.Context, s stackspec.Service, request *controlv1.CreateServiceRequest, plan planner) error {
	d.pinVersions(request.GetTemplate())
	resp, err := conn.ChangeInTime(ctx, d.api, controlv1.ControlClient.CreateService, request)
	if err != nil {
		return d.explainMissingVersion(ctx, request.GetSpec().GetName(), request.GetTemplate(), err)
	}
	d.streams().Warnings(resp.GetWarnings())
	if s.RunOnDeploy { // only an update can start a run of a scheduled job
		u, err := d.planAgain(ctx, formatter.ID(resp.GetId()), plan)
		if err != nil {
			return err
		}
		return d.updateService(ctx, u, plan)
	}
	goal := convergence.Goal{NoRun: request.GetSpec().GetSchedule() != nil, MountsFrom: 1}
	d.await(progress.Member{ID: string(resp.GetId()), Name: request.GetSpec().GetName(), Goal: goal}, 1, plan)
	return nil
}

// updateService sends an update. After a conflicting change it reads the service again, and retries with the update from plan.
func (d *deployment) updateService(ctx context.Context, u update, plan planner) error {
	auth, name := u.request.GetRegistryAuth(), u.request.GetSpec().GetName()
	for try := 1; ; try++ {
		if u.replacesRun { // a run that starts later changes the version, so the managers refuse the update
			waited, err := d.awaitRun(ctx, u.request.GetRef(), name)
			if err == nil && waited {
				u, err = d.planAgain(ctx, u.request.GetRef(), plan)
			}
			if err != nil {
				return err
			}
			u.request.RegistryAuth = auth
		}
		d.pinVersions(u.request.GetTemplate())
		resp, err := conn.ChangeInTime(ctx, d.api, controlv1.ControlClient.UpdateService, u.request)
		if err == nil {
			d.streams().Warnings(resp.GetWarnings())
			u.goal.MountsFrom = u.request.GetVersion() + 1
			u.goal.Version, u.goal.LimitFaults = resp.GetVersion(), phrase.LimitFaults(resp.GetWarnings())
			d.await(progress.Member{ID: string(resp.GetId()), Name: name, Goal: u.goal, Unchanged: len(u.differences) == 0}, u.revision, plan)
			return nil
		}
		if !conn.RetriesConflict(err, try) {
			return d.explainMissingVersion(ctx, name, u.request.GetTemplate(), err)
		}
		if u, err = d.planAgain(ctx, u.request.GetRef(), plan); err != nil {
			return err
		}
		u.request.RegistryAuth = auth
	}
}

// A planner returns the update for a service in its present state.
type planner func(*controlv1.ServiceView) (update, error)

// planAgain reads a service, and returns its update.
func (d *deployment) planAgain(ctx context.Context, ref string, plan planner) (update, error) {
	now, err := conn.ReadForChange(ctx, d.api, controlv1.ControlClient.GetService, &controlv1.GetServiceRequest{Ref: ref})
	if err != nil {
		return update{}, err
	}
	return plan(now.GetService())
}

// An update leads from the present state of a service to that of the stack.
type update struct {
	request     *controlv1.UpdateServiceRequest
	goal        convergence.Goal
	differences []difference
	// hasPassword reports that a volume has a password. The managers return none, so only they can tell whether
	// it has changed.
	hasPassword bool
	// leavesCanaries reports that the service needs a promotion afterwards.
	leavesCanaries bool
	// revision is the target that the service has after the update, unless the managers change more or less than was planned.
	revision uint64
	// changesSettings reports that the containers get other settings, apart from the versions of secrets and configs.
	changesSettings bool
	// replacesRun reports that the update would stop a run of a job that has not ended.
	replacesRun bool
	// keptLimits contains the ports that stay limited although the stack has no limit for them.
	keptLimits []*modelv1.PublishedPort
}

// newUpdate compares a service with what it should be. The table keyless has the settings that stack files lack. The
// request contains only the parts that differ, because the managers would also replace all tasks for another order of two
// capabilities. An update that is paused continues.
func (d *deployment) newUpdate(old *controlv1.ServiceView, s stackspec.Service) (u update, err error) {
	was, wasTemplate := old.GetService().GetSpec(), old.GetTemplate()
	wanted := proto.CloneOf(s.Spec)
	if s.DefaultReplicas {
		servicespec.KeepReplicas(wanted, was)
	}
	wanted.MinAvailable = new(wanted.GetMinAvailable()) // a file without the key returns to the default
	spec, template, err := completeService(was, wanted, connected(s))
	if err != nil {
		return u, err
	}
	spec.Schedule = scheduleAfter(was, spec)
	keepKeyless(definition{spec, template}, definition{was, wasTemplate})
	keptLimits := portspec.LimitsOf(portspec.All(was, wasTemplate), old.GetPreviousTemplate()).Keep(portspec.All(spec, template))
	if len(template.GetNetworks()) > 0 { // as the leader does
		portspec.KeepChosen(wasTemplate.GetHostPorts(), template.GetHostPorts())
	}
	template.Container.Userns = containerspec.RequestedUserns(template.GetContainer().GetUserns(), wasTemplate.GetContainer().GetUserns())
	request := &controlv1.UpdateServiceRequest{RequestId: conn.RequestID(), Ref: formatter.ID(old.GetService().GetId()),
		Version: old.GetService().GetMeta().GetVersion(), Spec: spec, Template: template}
	networks, wantedNetworks := d.networksOf(old), refSettings(s.Networks)
	if !maps.Equal(networks, wantedNetworks) {
		for _, m := range wasTemplate.GetNetworks() {
			request.NetworksRm = append(request.NetworksRm, formatter.ID(m.GetNetwork()))
		}
		request.NetworksAdd = s.Networks
	}
	completeSpec, completeTemplate := was, wasTemplate
	if a, b, err := completeService(was, was, wasTemplate); err == nil { // fills in what an older version has not stored
		completeSpec, completeTemplate = a, b
	}
	before := networks.with(templateSettings(completeTemplate))
	servicespec.DropRedundantNoNewPrivileges(template, wasTemplate, func(t *modelv1.TaskTemplate) bool {
		return maps.Equal(before, wantedNetworks.with(templateSettings(t)))
	})
	after := wantedNetworks.with(templateSettings(template))
	versions := d.otherVersions(wasTemplate, template)
	if d.have.team != nil && (len(versions) > 0 || !maps.Equal(before, after)) { // as the leader does
		teamspec.LimitTasks(template, wasTemplate)
		after = wantedNetworks.with(templateSettings(template))
	}
	revises := len(versions) > 0 || !maps.Equal(before, after)
	differences := compare(settingsOf(completeSpec), settingsOf(spec))
	if len(differences) == 0 {
		request.Spec = was
	} else if spec.GetMinAvailable() == 0 && (was.GetMinAvailable() > 0 || was.GetMayStopLastTask()) {
		spec.MinAvailable = new(uint64(0)) // without the field, the managers would keep the minimum
	}
	hasPassword := slices.ContainsFunc(template.GetContainer().GetMounts(), volumespec.HasPassword)
	differences = slices.Concat(differences, d.versionDifferences(old.GetService(), versions), compare(before, after))
	u = update{request: request, differences: differences, hasPassword: hasPassword, keptLimits: keptLimits, changesSettings: !maps.Equal(before, after)}
	if !revises {
		request.Template = nil
		if u.hasPassword {
			request.Template = withVolumeOptions(wasTemplate, template)
		}
	}
	r := rollout.Of(old.GetService())
	if r.Paused {
		u.differences = append(u.differences, difference{"~", "update", "paused", "continued"})
	}
	u.goal.Update = r.Paused || d.isUnfinished(old) || u.hasPassword || revises
	u.goal.Rollback = r.Kind == rollout.Rollback && !u.hasPassword && !revises // it leads to the settings of the files
	u.addCanaries(old, s.Canaries, revises, d.undoes(old, template))
	u.goal.NoRun = spec.GetSchedule() != nil
	if s.RunOnDeploy {
		u.addRun(old, revises, d.outdated[spec.GetName()])
	} else if servicemode.IsJob(spec) && spec.GetSchedule() == nil && !revises {
		u.repeatRun(old, was.GetSchedule() != nil && d.isAwaited(spec.GetName()), d.outdated[spec.GetName()])
	}
	if u.revision = old.GetService().GetTarget(); revises || u.request.GetTemplate().GetForce() > wasTemplate.GetForce() {
		u.revision = old.GetService().GetLastRevision() + 1
	}
	startsRun := revises && spec.GetSchedule() == nil || u.request.GetTemplate().GetForce() > wasTemplate.GetForce()
	shrinks := spec.GetReplicatedJob().GetCompletions() < was.GetReplicatedJob().GetCompletions()
	last := servicemode.LastRun(old.GetService())
	u.replacesRun = (startsRun || shrinks) && last != nil && last.GetEndedAt() == 0
	return u, nil
}

// templateSettings returns the settings of a template without its platforms, which change only with the image.
func templateSettings(t *modelv1.TaskTemplate) settings {
	all := settingsOf(t)
	delete(all, "deploy.placement.platforms")
	return all
}

// withVolumeOptions returns a template with the options of the volumes in another one, for the same targets.
func withVolumeOptions(t, other *modelv1.TaskTemplate) *modelv1.TaskTemplate {
	t = proto.CloneOf(t)
	for _, m := range t.GetContainer().GetMounts() {
		for _, o := range other.GetContainer().GetMounts() {
			if o.GetTarget() == m.GetTarget() {
				m.VolumeOptions = o.GetVolumeOptions()
			}
		}
	}
	return t
}

// networksOf returns the networks of a service by name, with its aliases.
func (d *deployment) networksOf(v *controlv1.ServiceView) settings {
	names := make(map[string]string)
	for name, n := range d.have.networks {
		names[string(n.GetId())] = name
	}
	for _, n := range v.GetNetworks() {
		names[string(n.GetId())] = n.GetName()
	}
	out := settings{}
	for _, m := range v.GetTemplate().GetNetworks() {
		out["networks."+names[string(m.GetNetwork())]] = aliasText(m.GetAliases())
	}
	return out
}

// refSettings returns networks as networksOf does. That of the hosts is none.
func refSettings(refs []*controlv1.NetworkRef) settings {
	out := settings{}
	for _, ref := range refs {
		if ref.GetRef() != clusterspec.HostNetwork {
			out["networks."+ref.GetRef()] = aliasText(ref.GetAliases())
		}
	}
	return out
}

// aliasText returns aliases as a setting. Their order does not matter.
func aliasText(aliases []string) string {
	return "aliases " + strings.Join(slices.Compact(slices.Sorted(slices.Values(aliases))), ", ")
}
