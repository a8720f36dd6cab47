package deployments

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/filespec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/portspec"
	"github.com/skep-project/skep/internal/rollout"
	"github.com/skep-project/skep/internal/servicespec"
	"github.com/skep-project/skep/internal/volumespec"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A change leads from the present state of a service to that of the stack. Its template refers to secrets and configs by name.
type change struct {
	// Both requests are nil if the service stays as it is.
	create *controlv1.CreateServiceRequest
	update *controlv1.UpdateServiceRequest
	// changes is empty if the request only brings credentials.
	changes []*modelv1.SettingChange
	goal    *modelv1.ServiceGoal
	// job is what the service remembers afterwards.
	job *modelv1.DeployedJob
	// startsRun reports that the transaction which creates a scheduled job also starts a run.
	startsRun bool
	// replacesRun reports that the update stops a run of the job, if one is in progress.
	replacesRun bool
	// canaries reports that the service needs a promotion afterwards.
	canaries bool
	// keptLimits has the ports that stay limited although the stack has no limit for them.
	keptLimits []*modelv1.PublishedPort
}

func (c change) action() modelv1.StepAction {
	switch {
	case c.create != nil:
		return creates
	case len(c.changes) > 0:
		return updates
	}
	return keeps
}

// trial returns the request for a dry run, or nil.
func (c change) trial() *controlv1.TrialChange {
	switch {
	case c.create != nil:
		return &controlv1.TrialChange{Request: &controlv1.TrialChange_CreateService{CreateService: c.create}}
	case c.update != nil:
		return &controlv1.TrialChange{Request: &controlv1.TrialChange_UpdateService{UpdateService: c.update}}
	}
	return nil
}

// changeOf returns the change for a service of the stack. old is nil for a new one.
func (s *stack) changeOf(ctx context.Context, snap *store.Snapshot, old *modelv1.Service, wanted *modelv1.StackService) change {
	if old != nil {
		return s.updateOf(ctx, snap, old, wanted)
	}
	spec, template := proto.CloneOf(wanted.GetSpec()), proto.CloneOf(wanted.GetTemplate())
	c := change{goal: &modelv1.ServiceGoal{NoRun: spec.GetSchedule() != nil}}
	c.changes = compare(nil, specSettings(spec, wanted.GetRunOnDeploy()).with(templateSettings(template), membershipSettings(wanted)))
	if spec.GetSchedule() != nil {
		c.job = &modelv1.DeployedJob{}
	}
	if c.job != nil && wanted.GetRunOnDeploy() && !s.isRollback {
		c.job.FirstRun, c.startsRun, c.goal.NoRun, c.changes = 1, true, false, append(c.changes, newRun("the job is new"))
	}
	setJobLabels(snap, spec, c.job)
	c.create = &controlv1.CreateServiceRequest{RequestId: newRequestID(), Spec: spec, Template: template, Networks: networkRefs(wanted),
		RegistryAuth: authFor(s.auths, template.GetContainer().GetImage()), Stack: s.contexts[nameOf(wanted)]}
	return c
}

// updateOf compares a service with what it should be. The request has a template only if a setting of the containers differs,
// because the admission would also replace all tasks for another order of two capabilities. An update that is paused continues.
func (s *stack) updateOf(ctx context.Context, snap *store.Snapshot, old *modelv1.Service, wanted *modelv1.StackService) change {
	was, wasTemplate := old.GetSpec(), targetOf(snap, old)
	request := s.updateRequest(snap, old, wanted)
	if !s.control.SeesValues(ctx, was.GetName()) {
		assumeStoredValues(request.GetTemplate(), wasTemplate)
	}
	wantedTemplate := request.GetTemplate()
	d := s.differences(snap, old, request, wanted)
	c := change{update: request, changes: slices.Concat(d.spec, d.template), goal: &modelv1.ServiceGoal{}, keptLimits: keptLimits(request, d)}
	revises := len(d.template) > 0
	if len(d.spec) == 0 && !d.isRefused {
		request.Spec = proto.CloneOf(was)
	}
	if !revises && !d.isRefused {
		request.Template = nil
	}
	r := rollout.Of(old)
	if r.Paused {
		c.changes = append(c.changes, changed("update", "paused", "continued"))
	}
	c.goal.Update = r.Paused || revises || s.isUnfinished(snap, old)
	c.goal.Rollback = r.Kind == rollout.Rollback && !revises // it leads to the settings of the stack
	if !s.isRollback {
		c.addCanaries(old, wanted.GetCanaries(), revises, revises && s.undoes(snap, old, d.after))
	} else if r.Canaries > 0 && !revises { // the canaries have the settings of that time
		c.changes, c.goal.Update = append(c.changes, changed("update", "canaries", "all tasks")), true
	}
	s.addRun(&c, snap, old, wanted, revises)

	storedAuth := authFor(old.GetRegistryAuths(), wantedTemplate.GetContainer().GetImage())
	bringsAuth := request.GetRegistryAuth() != nil && !proto.Equal(request.GetRegistryAuth(), storedAuth)
	if len(c.changes) == 0 && !bringsAuth && !d.isRefused && remembers(old, request.GetSpec(), c.job) {
		c.update = nil
	}
	return c
}

// updateRequest returns the request with all settings of wanted, and the stored values of those that a stack cannot have.
func (s *stack) updateRequest(snap *store.Snapshot, old *modelv1.Service, wanted *modelv1.StackService) *controlv1.UpdateServiceRequest {
	was, wasTemplate := old.GetSpec(), targetOf(snap, old)
	spec, template := proto.CloneOf(wanted.GetSpec()), proto.CloneOf(wanted.GetTemplate())
	if wanted.GetDefaultReplicas() {
		servicespec.KeepReplicas(spec, was)
	}
	spec.MinAvailable = new(spec.GetMinAvailable()) // a stack without the key returns to the default
	spec.Exclusive = spec.GetExclusive() || was.GetExclusive() && !wanted.GetNotExclusive()
	spec.Schedule = scheduleAfter(old, spec)
	if complete, _, err := servicespec.Complete(spec, nil); err == nil { // the admission reports an error
		spec = complete
	}
	keepKeyless(definition{spec, template}, definition{was, wasTemplate})
	if s.isRollback { // someone can have narrowed a limit since the plan
		narrow(was.GetName(), portspec.All(spec, template), knownPorts(was.GetName(), portspec.All(was, wasTemplate)))
	}
	request := &controlv1.UpdateServiceRequest{RequestId: newRequestID(), Ref: id.Of(old.GetId()).String(), Version: old.GetMeta().GetVersion(),
		Spec: spec, Template: template, RegistryAuth: authFor(s.auths, template.GetContainer().GetImage()), Stack: s.contexts[nameOf(wanted)]}
	if !maps.Equal(networkSettings(snap, wasTemplate), membershipSettings(wanted)) {
		for _, m := range wasTemplate.GetNetworks() {
			request.NetworksRm = append(request.NetworksRm, id.Of(m.GetNetwork()).String())
		}
		request.NetworksAdd = networkRefs(wanted)
	}
	return request
}

// A difference is the result of comparing a service with the settings that the admission would store.
type difference struct {
	spec, template []*modelv1.SettingChange
	afterSpec      *modelv1.ServiceSpec
	after          *modelv1.TaskTemplate
	// isRefused reports that the admission has no settings for the request. The request must be sent whole, to get the refusal.
	isRefused bool
}

func (s *stack) differences(snap *store.Snapshot, old *modelv1.Service, request *controlv1.UpdateServiceRequest, wanted *modelv1.StackService) (d difference) {
	was, wasTemplate := old.GetSpec(), targetOf(snap, old)
	var err error
	if d.afterSpec, d.after, err = s.control.SettingsAfter(snap, id.Of(old.GetId()), request); err != nil {
		d.afterSpec, d.after, d.isRefused = request.GetSpec(), request.GetTemplate(), true
	}
	for _, o := range s.oldVersions(wasTemplate, request.GetTemplate()) {
		d.template = append(d.template, s.versionChange(snap, o))
	}
	ranOnDeploy := jobOf(old).GetFirstRun() > 0
	runsOnDeploy := wanted.GetRunOnDeploy() || s.isRollback && ranOnDeploy
	if len(d.template) == 0 && ranOnDeploy == runsOnDeploy && proto.Equal(was, d.afterSpec) && proto.Equal(wasTemplate, d.after) {
		return d
	}
	completeSpec, completeTemplate := was, wasTemplate
	if a, b, err := servicespec.Complete(was, wasTemplate); err == nil { // fills in what an older version has not stored
		servicespec.Inherit(a, was)
		completeSpec, completeTemplate = a, b
	}
	d.spec = compare(specSettings(completeSpec, ranOnDeploy), specSettings(d.afterSpec, runsOnDeploy))
	d.template = slices.Concat(d.template, compare(networkSettings(snap, wasTemplate), membershipSettings(wanted)), passwordChanges(wasTemplate, d.after))
	getsLimit := func(limit func(*modelv1.Limits) int64) bool {
		return limit(request.GetTemplate().GetLimits()) > 0 && limit(wasTemplate.GetLimits()) == 0
	}
	if len(d.template) > 0 || getsLimit((*modelv1.Limits).GetPids) || getsLimit((*modelv1.Limits).GetMemoryBytes) || !s.isSameTemplate(snap, old, d.after) {
		d.template = append(d.template, compare(templateSettings(completeTemplate), templateSettings(d.after))...)
	}
	return d
}

// isSameTemplate reports whether the admission would give the settings of after also to the present template of a service. It adds some
// settings only to a template that changes anyway, such as a team's limit of processes.
func (s *stack) isSameTemplate(snap *store.Snapshot, old *modelv1.Service, after *modelv1.TaskTemplate) bool {
	stored := targetOf(snap, old)
	restarted := proto.CloneOf(stored)
	restarted.Force++
	_, present, err := s.control.SettingsAfter(snap, id.Of(old.GetId()), &controlv1.UpdateServiceRequest{Spec: old.GetSpec(), Template: restarted})
	if err != nil {
		present = stored
	}
	settings := templateSettings(present)
	isSame := func(t *modelv1.TaskTemplate) bool { return maps.Equal(settings, templateSettings(t)) }
	after = proto.CloneOf(after)
	servicespec.DropRedundantNoNewPrivileges(after, stored, isSame)
	return isSame(after)
}

func (s *stack) versionChange(snap *store.Snapshot, o oldVersion) *modelv1.SettingChange {
	before, after := versionText(snap.File(id.Of(o.id)).GetNumber()), versionText(s.versions[o.fileName].number)
	if before == after { // a secret that was removed and created again
		before = "another version"
	}
	return changed(filespec.Noun(o.kind)+"s."+o.name, before, after)
}

// passwordChanges returns the volumes whose options differ only in a password, which the settings hide.
func passwordChanges(before, after *modelv1.TaskTemplate) (all []*modelv1.SettingChange) {
	for _, m := range after.GetContainer().GetMounts() {
		if was := sameVolume(before, m); was != nil && !maps.Equal(was.GetVolumeOptions(), m.GetVolumeOptions()) {
			all = append(all, changed("volumes."+m.GetTarget()+".password", "the stored one", "a new one"))
		}
	}
	return all
}

// sameVolume returns the mount of t that has the target of m and, apart from passwords, its options. m must have a password.
func sameVolume(t *modelv1.TaskTemplate, m *modelv1.Mount) *modelv1.Mount {
	for _, o := range t.GetContainer().GetMounts() {
		if o.GetTarget() == m.GetTarget() && volumespec.HasPassword(m) && maps.Equal(volumespec.VisibleOptions(o.GetVolumeOptions()), volumespec.VisibleOptions(m.GetVolumeOptions())) {
			return o
		}
	}
	return nil
}

// assumeStoredValues gives wanted the stored values of variables and passwords, so that a comparison cannot confirm the guess of a viewer.
func assumeStoredValues(wanted, stored *modelv1.TaskTemplate) {
	values := map[string]string{}
	for _, variable := range stored.GetContainer().GetEnv() {
		name, _, _ := strings.Cut(variable, "=")
		values[name] = variable
	}
	for i, variable := range wanted.GetContainer().GetEnv() {
		if name, _, _ := strings.Cut(variable, "="); values[name] != "" {
			wanted.Container.Env[i] = values[name]
		}
	}
	for _, m := range wanted.GetContainer().GetMounts() {
		if was := sameVolume(stored, m); was != nil {
			m.VolumeOptions = was.GetVolumeOptions()
		}
	}
}

// keptLimits returns the ports to which the admission has added their present clients.
func keptLimits(request *controlv1.UpdateServiceRequest, d difference) (kept []*modelv1.PublishedPort) {
	open := map[uint32]bool{}
	for _, p := range portspec.All(request.GetSpec(), request.GetTemplate()) {
		open[p.GetTarget()] = len(p.GetFrom()) == 0
	}
	for _, p := range portspec.All(d.afterSpec, d.after) {
		if open[p.GetTarget()] && portspec.IsLimited(p) {
			kept = append(kept, p)
		}
	}
	return kept
}

// isUnfinished reports whether the deployment must wait for an update or a rollback that an earlier command has begun. Old tasks
// still run, and an update can be rolled back, so the service is not yet what the stack describes.
//
// Moves, forced restarts, rotations and canaries that wait for their promotion keep the settings of the stack. They count only if
// they are blocked, and so may never end, or if another service depends on this one.
func (s *stack) isUnfinished(snap *store.Snapshot, svc *modelv1.Service) bool {
	r := rollout.Of(svc)
	if !r.InProgress {
		return false
	}
	previous, target := templateOf(snap, svc, svc.GetPrevious()), targetOf(snap, svc)
	onlyRestarts := filespec.DifferOnlyInVersions(previous, target) && !proto.Equal(previous, target) && !s.isGettingVersions(snap, svc)
	keepsSettings := r.Kind == rollout.Moves || r.AwaitsPromotion || onlyRestarts
	return !keepsSettings || svc.GetUpdate().GetBlocked() != "" || s.awaited[svc.GetSpec().GetName()]
}

// isGettingVersions reports whether the last update of a service has given it data of this deployment.
func (s *stack) isGettingVersions(snap *store.Snapshot, svc *modelv1.Service) bool {
	return len(s.oldVersions(templateOf(snap, svc, svc.GetPrevious()), targetOf(snap, svc))) > 0
}

// addCanaries puts the number of canaries into an update with a new revision. undoes is true if the update returns to the current
// revision. Only a promotion widens a revision that has canaries, and a deployment never narrows it.
func (c *change) addCanaries(old *modelv1.Service, n uint64, revises, undoes bool) {
	r := rollout.Of(old)
	if c.canaries = r.Canaries > 0; revises {
		c.update.Canaries = max(n, r.Canaries)
		c.canaries = c.update.GetCanaries() > 0 && (old.GetTarget() == old.GetCurrent() || !undoes)
	}
	if revises && c.canaries {
		c.changes = append(c.changes, changed("update", "all tasks", fmt.Sprintf("%d until the promotion", c.update.GetCanaries())))
	}
	c.goal.Update = c.goal.GetUpdate() || r.Canaries > 0 && !r.AwaitsPromotion // an earlier deployment has begun it
}

// undoes reports whether a template returns from an unfinished update to the current revision, which needs no promotion.
func (s *stack) undoes(snap *store.Snapshot, svc *modelv1.Service, wanted *modelv1.TaskTemplate) bool {
	current := templateOf(snap, svc, svc.GetCurrent())
	return maps.Equal(templateSettings(current), templateSettings(wanted)) && len(s.oldVersions(current, wanted)) == 0
}

// outsideChange returns the update that changes only the versions in a service outside the stack.
func (s *stack) outsideChange(snap *store.Snapshot, svc *modelv1.Service) change {
	template := proto.CloneOf(targetOf(snap, svc))
	c := change{job: svc.GetDeployedJob(), goal: &modelv1.ServiceGoal{Update: true, NoRun: svc.GetSpec().GetSchedule() != nil}}
	for _, o := range s.oldVersions(template, template) {
		c.changes = append(c.changes, s.versionChange(snap, o))
	}
	if len(c.changes) > 0 {
		s.references(template, func(_ fileName, _ version, r *modelv1.FileReference) { r.File = nil })
		c.update = &controlv1.UpdateServiceRequest{RequestId: newRequestID(), Ref: id.Of(svc.GetId()).String(), Version: svc.GetMeta().GetVersion(), Spec: svc.GetSpec(), Template: template}
	}
	return c
}

// networkSettings returns the networks of a stored template by name, with its aliases.
func networkSettings(snap *store.Snapshot, t *modelv1.TaskTemplate) settings {
	out := settings{}
	for _, m := range t.GetNetworks() {
		out["networks."+snap.Network(id.Of(m.GetNetwork())).GetSpec().GetName()] = aliasText(m.GetAliases())
	}
	return out
}

// membershipSettings returns networks as networkSettings does. That of the hosts is none.
func membershipSettings(s *modelv1.StackService) settings {
	out := settings{}
	for _, m := range s.GetNetworks() {
		if m.GetNetwork() != clusterspec.HostNetwork {
			out["networks."+m.GetNetwork()] = aliasText(m.GetAliases())
		}
	}
	return out
}

// aliasText returns aliases as a setting. Their order does not matter.
func aliasText(aliases []string) string {
	return "aliases " + strings.Join(slices.Compact(slices.Sorted(slices.Values(aliases))), ", ")
}
