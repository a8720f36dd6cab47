package deployments

import (
	"maps"
	"slices"
	"strings"

	"github.com/skep-project/skep/internal/rollout"
	"github.com/skep-project/skep/internal/servicemode"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// outsideSteps returns the steps that give the data of the stack to services outside it. files and services are the steps for the
// objects of the stack.
func (p *planner) outsideSteps(stack *stack, after *store.Snapshot, files, services []*plannedStep) (steps []*plannedStep) {
	users, firstFile := map[string]*modelv1.Service{}, map[string]*plannedStep{}
	for _, f := range files {
		for _, svc := range p.checkOtherUsers(stack, f) {
			if name := svc.GetSpec().GetName(); users[name] == nil {
				users[name], firstFile[name] = svc, f
			}
		}
	}
	for _, service := range slices.Sorted(maps.Keys(users)) {
		svc, at, object := users[service], firstFile[service].path, fileNameOf(firstFile[service].GetFile())
		c, r, spec := stack.outsideChange(after, svc), rollout.Of(svc), svc.GetSpec()
		dependsOn, canary := firstUsers(stack.oldVersions(targetOf(p.snap, svc), targetOf(p.snap, svc)), services)
		step := &plannedStep{path: below(at, "service "+service), trial: c.trial(), DeploymentStep: &modelv1.DeploymentStep{
			Name: service, Status: &modelv1.StepStatus{Action: c.action(), Changes: c.changes},
			Wanted: &modelv1.DeploymentStep_OutsideUpdate{OutsideUpdate: &modelv1.OutsideUpdate{Service: svc.GetId(), DependsOn: dependsOn}},
		}}
		switch {
		case c.update == nil:
			if (r.InProgress || r.Paused) && stack.isGettingVersions(p.snap, svc) { // an earlier deployment has begun the update
				steps = append(steps, step)
			}
		case r.Paused || r.Canaries > 0:
			p.fault(at, `service %s uses %s, and its update waits for an operator; "ctl explain %[1]s" shows how to complete or undo it`, service, object)
		case servicemode.IsJob(spec) && spec.GetSchedule() == nil:
			p.warn(at, `job %s keeps an older version of %s, because an update would run the job; "ctl explain %[1]s" shows how to update it`, service, object)
		case canary != "":
			step.trial, step.Status.State, step.Status.Message = nil, stepPostponed, "service "+service+" is not updated, because "+canary+hasCanary(canary)
			fallthrough
		default:
			steps = append(steps, step)
		}
	}
	return steps
}

// checkOtherUsers checks the services that use a secret or config of the stack, and that the deployment does not include. It returns
// those outside the stack that the deployment may update.
func (p *planner) checkOtherUsers(stack *stack, f *plannedStep) (outside []*modelv1.Service) {
	object := fileNameOf(f.GetFile())
	named := p.snap.NamedFile(object.kind, object.name)
	if _, isOwn := stack.versions[object]; !isOwn || named == nil {
		return nil
	}
	var outdated []string
	for _, svc := range p.control.UsersOf(p.snap, named) {
		name, t := svc.GetSpec().GetName(), targetOf(p.snap, svc)
		isOutdated := slices.ContainsFunc(stack.oldVersions(t, t), func(o oldVersion) bool { return o.fileName == object })
		isPruned := p.wanted.GetPrune() && slices.Contains(p.record.GetLeftServices(), name)
		switch {
		case p.have[name] == nil:
			if outside = append(outside, svc); isOutdated {
				outdated = append(outdated, name)
			}
		case isOutdated && p.services[name] == nil && !isPruned:
			p.warn(f.path, "service %s keeps an older version of %s, because this deployment does not include the service", name, object)
		}
	}
	switch names := strings.Join(outdated, ", "); {
	case p.wanted.GetUpdateShared():
		return outside
	case len(outdated) == 0:
	case f.trial != nil:
		p.needFlag(f, "the data of %s has changed, and services outside the stack use it: %s; to update them too, add --update-shared", object, names)
		return outside // the plan shows what the option would do
	default:
		p.warn(f.path, "services outside the stack use an older version of %s: %s; to update them too, add --update-shared", object, names)
	}
	return nil
}

// firstUsers returns the services of the stack that must run with the versions before a service outside it gets them. canary is
// one of them that needs a promotion, or "".
func firstUsers(versions []oldVersion, services []*plannedStep) (users []*modelv1.Dependency, canary string) {
	for _, step := range services {
		if !slices.ContainsFunc(versions, func(o oldVersion) bool { return refersTo(step.GetService().GetTemplate(), o.fileName) }) {
			continue
		}
		if step.GetStatus().GetCanaries() {
			canary = step.GetName()
		}
		users = append(users, &modelv1.Dependency{Path: step.path, Service: step.GetName(), Condition: healthy})
	}
	return users, canary
}
