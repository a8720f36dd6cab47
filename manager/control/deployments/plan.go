package deployments

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/filespec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/imagepin"
	"github.com/skep-project/skep/internal/imageref"
	"github.com/skep-project/skep/internal/portspec"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/servicespec"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A planner compares a stack with one snapshot. It changes nothing.
type planner struct {
	control Control
	snap    *store.Snapshot
	// wanted belongs to the planner.
	wanted *controlv1.WantedStack
	// onlyShows reports that the plan is for DiffStack. A missing option is then no fault.
	onlyShows bool
	// services are those of wanted, and have those that the stack has now, by name.
	services map[string]*modelv1.StackService
	have     map[string]*modelv1.Service
	// team owns the stack. It is nil for a stack of no team.
	team   *modelv1.TeamSpec
	images *imagepin.Resolver

	// record is the deployment, without an id and a number.
	record           *modelv1.Deployment
	faults, warnings []*controlv1.StackFinding
	// faultyPaths has the path of each fault.
	faultyPaths map[string]bool
}

// A plannedStep is a step with its part of the dry run.
type plannedStep struct {
	*modelv1.DeploymentStep
	// trial is nil if the step changes nothing.
	trial *controlv1.TrialChange
	path  []string
}

// plan returns the planner with its record, faults and warnings. An error means that there is no plan.
func (s *Server) plan(ctx context.Context, wanted *controlv1.WantedStack, rollbackTo uint64, onlyShows bool) (*planner, error) {
	snap := s.control.DB().Snapshot()
	if err := errors.Join(checkStackName(snap, wanted.GetName()), checkObjects(wanted)); err != nil {
		return nil, err
	}
	p := &planner{control: s.control, snap: snap, wanted: proto.CloneOf(wanted), onlyShows: onlyShows, faultyPaths: map[string]bool{},
		services: map[string]*modelv1.StackService{}, have: servicesOf(snap, wanted.GetName()), team: snap.TeamOf(wanted.GetName()).GetSpec()}
	p.images = imagepin.New(s.control.ResolveImage, func(text string) { p.warn(nil, "%s", text) })
	for _, svc := range p.wanted.GetServices() {
		p.services[nameOf(svc)] = svc
	}
	p.record = &modelv1.Deployment{Stack: wanted.GetName(), RollbackTo: rollbackTo, RegistryAuths: wanted.GetRegistryAuths(),
		LeftServices: leftServices(p.have, wanted), InactiveServices: wanted.GetInactiveServices(), Team: snap.TeamOf(wanted.GetName()).GetId()}
	return p, p.planSteps(ctx)
}

// leftServices returns the names of the services that a stack has, and that its deployment does not know.
func leftServices(have map[string]*modelv1.Service, wanted *controlv1.WantedStack) []string {
	left := maps.Clone(have)
	for _, s := range wanted.GetServices() {
		delete(left, nameOf(s))
	}
	for _, name := range wanted.GetInactiveServices() {
		delete(left, name)
	}
	return slices.Sorted(maps.Keys(left))
}

// servicesOf returns the services of a stack by name, without those that are being removed.
func servicesOf(snap *store.Snapshot, stack string) map[string]*modelv1.Service {
	found := map[string]*modelv1.Service{}
	for svc := range snap.Services() {
		if stackOf(svc.GetSpec().GetLabels()) == stack && !svc.GetRemoving() {
			found[svc.GetSpec().GetName()] = svc
		}
	}
	return found
}

// planSteps finds the steps in their order: objects come before those that refer to them, and services that give up a port or a volume
// before those that take it over. Each service comes after its dependencies.
func (p *planner) planSteps(ctx context.Context) error {
	files, err := p.fileSteps(ctx)
	if err != nil {
		return err
	}
	objects := slices.Concat(p.networkSteps(), files)
	_, trials := trialsOf(objects)
	after := p.control.StateAfter(ctx, p.snap, trials)
	for _, f := range files {
		f.findVersion(after)
	}
	p.checkServices()
	ordered := p.orderedServices()
	if err := p.pinImages(ctx, ordered); err != nil {
		return err
	}
	var services []*plannedStep
	for _, s := range ordered {
		services = append(services, &plannedStep{path: s.GetPath(), DeploymentStep: &modelv1.DeploymentStep{Name: nameOf(s), Wanted: &modelv1.DeploymentStep_Service{Service: s}}})
	}
	p.setSteps(slices.Concat(objects, services))
	stack := newStack(p.control, p.snap, p.record)
	for _, step := range services {
		p.planService(ctx, stack, after, step)
	}
	p.checkImagesOfJobs(services)
	outside := p.outsideSteps(stack, after, files, services)
	services, removals := withRemovals(services, p.removals(services))
	steps := slices.Concat(objects, services, outside, removals)
	for _, f := range files {
		f.findVersion(p.snap) // only the dry run has the new version
	}
	p.setSteps(steps)
	p.record.UncheckedImages = append(p.record.UncheckedImages, p.images.Unchecked()...)
	return p.dryRun(ctx, steps)
}

func (p *planner) setSteps(steps []*plannedStep) {
	p.record.Steps = nil
	for _, s := range steps {
		p.record.Steps = append(p.record.Steps, s.DeploymentStep)
	}
}

// checkServices adds what the admission of a single service cannot know.
func (p *planner) checkServices() {
	if p.record.GetRollbackTo() != 0 {
		p.checkSuccessors()
	}
	publishers := portspec.Publishers{}
	for _, s := range p.wanted.GetServices() {
		for _, text := range publishers.Add(s.GetSpec(), s.GetTemplate()) { // in the dry run, another fault of either service would hide it
			p.fault(below(s.GetPath(), portsKey), "%s", text)
		}
		old := p.have[nameOf(s)]
		if old == nil && serviceNamed(p.snap, nameOf(s)) != nil {
			p.fault(s.GetPath(), "service %s exists, and is not in stack %s", nameOf(s), p.wanted.GetName())
		}
		if mode := old.GetSpec().GetReplicated(); s.GetDefaultReplicas() && mode != nil && mode.GetReplicas() == 0 {
			p.warn(s.GetPath(), "service %s stays at 0 replicas, because the file has no deploy.replicas; to start it: ctl service scale %[1]s=1", nameOf(s))
		}
	}
}

// planService compares a service with after, which has the networks, secrets and configs of the deployment.
func (p *planner) planService(ctx context.Context, stack *stack, after *store.Snapshot, step *plannedStep) {
	s, old := step.GetService(), p.have[step.GetName()]
	if step.Status = (&modelv1.StepStatus{}); p.hasFault(s.GetPath()) { // such as a taken name: the admission would get no further
		return
	}
	c := stack.changeOf(ctx, after, old, s)
	step.trial, step.Status = c.trial(), &modelv1.StepStatus{Action: c.action(), Changes: c.changes, Canaries: c.canaries}
	if stack.isRollback && c.update != nil {
		p.checkPasswords(after, old, c.update, s.GetPath())
	}
	if len(c.keptLimits) > 0 {
		p.warn(below(s.GetPath(), portsKey), "%s", portspec.KeptWarning(c.keptLimits, "x-skep: {from: all}"))
	}
	stored := targetOf(p.snap, old)
	if len(stored.GetContainer().GetEnv()) > 0 && !p.control.SeesValues(ctx, step.GetName()) {
		p.warn(s.GetPath(), "the values of its environment variables are not compared, because only operators may see them")
	}
	for _, kind := range []modelv1.FileKind{secretKind, configKind} {
		for _, r := range filespec.ReferencesOf(kind, stored) {
			name, named := fileName{kind, r.GetName()}, p.snap.NamedFile(kind, r.GetName())
			_, isCompared := stack.versions[name]
			if !isCompared && named != nil && refersTo(s.GetTemplate(), name) && id.Of(named.GetId()) != id.Of(r.GetFile()) {
				p.warn(below(s.GetPath(), filespec.Noun(kind)+"s"), "the service uses another version of %s; the next rotation, or a deployment that changes its containers, replaces it", r.GetName())
			}
		}
	}
}

// pinImages replaces the image of each service by the one that it should run, with its digest and platforms. An image that the service
// has already keeps its digest if it cannot be resolved, or should not be.
func (p *planner) pinImages(ctx context.Context, services []*modelv1.StackService) error {
	const always, onlyChanged, never = controlv1.ImageResolution_IMAGE_RESOLUTION_UNSPECIFIED, controlv1.ImageResolution_IMAGE_RESOLUTION_CHANGED, controlv1.ImageResolution_IMAGE_RESOLUTION_NEVER
	mode := p.wanted.GetResolveImage()
	if mode != never && !rpc.MayOperate(ctx) {
		mode = never
		p.warn(nil, "the digests of the images are not compared, because that needs the role operator")
	}
	for _, s := range services {
		if len(p.faults) > 0 { // only the dry run follows, so the answer need not wait for a registry
			mode = never
		}
		old := targetOf(p.snap, p.have[nameOf(s)])
		typed, stored := s.GetTemplate().GetContainer().GetImage(), old.GetContainer().GetImage()
		image, same, auth, credentialsOf := typed, imagepin.SameTag(stored, typed), authFor(p.wanted.GetRegistryAuths(), typed), ""
		if !same || strings.Contains(stored, "@") { // to add a digest to an unchanged image would replace the tasks
			credentialsOf = p.have[nameOf(s)].GetSpec().GetName()
		}
		if mode == always || mode == onlyChanged && !same {
			var err error
			if image, err = p.images.Pin(ctx, typed, stored, credentialsOf, auth); errors.Is(err, imagepin.ErrNoAnswer) {
				p.fault(below(s.GetPath(), "image"), "%v; to use the image that each node has under this name, add --resolve-image never", err)
				image = typed
			} else if err != nil {
				return err
			}
		}
		if same && !strings.Contains(image, "@") {
			if p.record.GetRollbackTo() != 0 && strings.Contains(stored, "@") {
				p.record.UncheckedImages = append(p.record.UncheckedImages,
					fmt.Sprintf("service %s keeps its present image, because deployment %d does not have a digest for %s", nameOf(s), p.record.GetRollbackTo(), imageref.Short(typed, true)))
			}
			image = stored
		}
		s.Template.Container.Image = image
		if mode != never && !imagepin.SameImage(s.GetTemplate(), old) {
			clusterspec.SetPlatforms(s.GetTemplate(), p.images.Platforms(ctx, image, credentialsOf, auth))
		} else if platforms := old.GetPlacement().GetPlatforms(); len(platforms) > 0 && imagepin.SameImage(s.GetTemplate(), old) {
			clusterspec.SetPlatforms(s.GetTemplate(), platforms) // a rollback to this deployment needs them
		}
	}
	return nil
}

// checkImagesOfJobs adds a fault for each service that would get a new image, although the job before it keeps an image that may be old.
func (p *planner) checkImagesOfJobs(services []*plannedStep) {
	for _, step := range services {
		if !slices.ContainsFunc(step.GetStatus().GetChanges(), func(c *modelv1.SettingChange) bool { return c.GetName() == "image" }) {
			continue
		}
		for _, on := range step.GetService().GetDependsOn() {
			image := p.services[on.GetService()].GetSpec().GetLabels()[clusterspec.StackImageLabel]
			if isNecessary(on) && on.GetCondition() == completed && p.images.IsUnchecked(image) {
				p.fault(on.GetPath(), "the service would get a new image, but the registry has not told whether job %s has one too: %s; deploy again later", on.GetService(), image)
			}
		}
	}
}

func trialsOf(steps []*plannedStep) (tried []*plannedStep, trials []*controlv1.TrialChange) {
	for _, s := range steps {
		if s.trial != nil {
			tried, trials = append(tried, s), append(trials, s.trial)
		}
	}
	return tried, trials
}

// dryRun tries all steps on a copy of the state, and adds a fault for each one that the admission refuses.
func (p *planner) dryRun(ctx context.Context, steps []*plannedStep) error {
	tried, trials := trialsOf(steps)
	resp, err := p.control.TryChanges(ctx, &controlv1.TryChangesRequest{Changes: trials})
	known := maps.Clone(p.faultyPaths)
	for _, r := range resp.GetRefusals() {
		step := tried[r.GetChange()]
		path, text := step.path, strings.TrimPrefix(r.GetError(), kindOf(step.DeploymentStep)+" "+step.GetName()+": ")
		if r.GetSetting() != "" {
			path = below(path, r.GetSetting())
		}
		if r.GetHint() != "" {
			text += "; " + r.GetHint()
		}
		if !known[pathKey(path)] { // the planner's own fault has the better advice
			p.fault(below(path, r.GetKeys()...), "%s", text)
		}
	}
	return err
}

func below(path []string, keys ...string) []string { return append(slices.Clip(path), keys...) }

func pathKey(path []string) string { return strings.Join(path, "\x00") }

func (p *planner) fault(at []string, format string, args ...any) {
	p.faults, p.faultyPaths[pathKey(at)] = append(p.faults, &controlv1.StackFinding{Path: at, Text: fmt.Sprintf(format, args...)}), len(at) > 0
}

func (p *planner) warn(at []string, format string, args ...any) {
	p.warnings = append(p.warnings, &controlv1.StackFinding{Path: at, Text: fmt.Sprintf(format, args...)})
}

// hasFault reports whether a fault has exactly this path.
func (p *planner) hasFault(at []string) bool { return p.faultyPaths[pathKey(at)] }

// checkStackName refuses an invalid name, and for the user of teams the stack of others.
func checkStackName(snap *store.Snapshot, name string) error {
	if err := servicespec.CheckStackName(name); err != nil {
		return rpc.Errorf(errdefs.ErrInvalidArgument, "%v", err)
	}
	if snap.InScope(name) {
		return nil
	}
	var stacks []string
	team := "TEAM"
	for t := range snap.Teams() {
		team, stacks = t.GetSpec().GetName(), append(stacks, t.GetSpec().GetStacks()...)
	}
	return rpc.Refuse(rpc.Errorf(errdefs.ErrPermissionDenied, "stack %s: the user's teams have only the stacks %s", name, strings.Join(stacks, ", ")),
		"an admin can add it: ctl team update --stack "+name+" "+team)
}

const (
	// maxObjects limits the networks, secrets, configs and services of a deployment, and maxDependencies the entries of depends_on
	// in all services. A larger stack is refused.
	maxObjects      = 5000
	maxDependencies = 20_000
)

// checkObjects refuses a stack that no stack file leads to, or that is too large. The admission checks each object.
func checkObjects(w *controlv1.WantedStack) (err error) {
	refuse := func(kind error, format string, args ...any) {
		if err == nil {
			err = rpc.Errorf(kind, "stack %s: %s", w.GetName(), fmt.Sprintf(format, args...))
		}
	}
	if n := len(w.GetNetworks()) + len(w.GetFiles()) + len(w.GetServices()); n > maxObjects {
		refuse(errdefs.ErrResourceExhausted, "%d services, networks, secrets and configs: at most %d; split the stack", n, maxObjects)
		return err
	}
	seen, dependencies := map[string]bool{}, 0
	check := func(kind, name string, labels map[string]string, external bool) {
		switch object := fmt.Sprintf("%s %.100s", kind, name); {
		case name == "":
			refuse(errdefs.ErrInvalidArgument, "a %s has no name", kind)
		case external:
		case seen[kind+name]:
			refuse(errdefs.ErrInvalidArgument, "%s is listed twice", object)
		case stackOf(labels) != w.GetName():
			refuse(errdefs.ErrInvalidArgument, "%s needs the label %s=%s", object, clusterspec.StackLabel, w.GetName())
		default:
			seen[kind+name] = true
		}
	}
	for _, n := range w.GetNetworks() {
		check("network", n.GetSpec().GetName(), n.GetSpec().GetLabels(), n.GetExternal())
	}
	for _, f := range w.GetFiles() {
		if store.KindOfFile(f.GetKind()) == 0 {
			refuse(errdefs.ErrInvalidArgument, "file kind %d: want a secret or a config", f.GetKind())
		}
		check(filespec.Noun(f.GetKind()), f.GetSpec().GetName(), f.GetSpec().GetLabels(), f.GetExternal())
	}
	for _, s := range w.GetServices() {
		check("service", nameOf(s), s.GetSpec().GetLabels(), false)
		if dependencies += len(s.GetDependsOn()); s.GetTemplate().GetContainer() == nil {
			refuse(errdefs.ErrInvalidArgument, "service %.100s has no container", nameOf(s))
		}
	}
	if dependencies > maxDependencies {
		refuse(errdefs.ErrResourceExhausted, "%d entries of depends_on: at most %d", dependencies, maxDependencies)
	}
	return err
}
