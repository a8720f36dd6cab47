package deployments

import (
	"slices"
	"strings"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/portspec"
	"github.com/skep-project/skep/internal/servicemode"
	"github.com/skep-project/skep/internal/volumespec"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A publication is a published port of all nodes, or with onHost of the nodes with a task of the service.
type publication struct {
	portspec.Port
	onHost bool
}

// publications returns the published ports of a service whose numbers are known.
func publications(s *modelv1.ServiceSpec, t *modelv1.TaskTemplate) (all []publication) {
	for i, p := range portspec.All(s, t) {
		if p.GetPublished() != 0 {
			all = append(all, publication{portspec.Of(p), i >= len(s.GetPorts())})
		}
	}
	return all
}

func (p *planner) presentPorts(service string) []publication {
	return publications(p.have[service].GetSpec(), targetOf(p.snap, p.have[service]))
}

func portSet(all []publication) map[portspec.Port]bool {
	set := make(map[portspec.Port]bool, len(all))
	for _, p := range all {
		set[p.Port] = true
	}
	return set
}

// releasedPorts returns the present ports that a service gives up.
func (p *planner) releasedPorts(s *modelv1.StackService) []publication {
	wanted := portSet(publications(s.GetSpec(), s.GetTemplate()))
	return slices.DeleteFunc(p.presentPorts(nameOf(s)), func(port publication) bool { return wanted[port.Port] })
}

// newPorts returns the ports that a service gets, or publishes in another way.
func (p *planner) newPorts(s *modelv1.StackService) []publication {
	had := map[publication]bool{}
	for _, port := range p.presentPorts(nameOf(s)) {
		had[port] = true
	}
	return slices.DeleteFunc(publications(s.GetSpec(), s.GetTemplate()), func(port publication) bool { return had[port] })
}

// removals returns the steps that remove the services which have left the stack. A removal cannot be undone, so it waits for the
// success of the deployment, or until a service is due that the removed one obstructs. It is postponed if one of the services has
// canaries afterwards, because most tasks then keep a version that can need the removed service.
func (p *planner) removals(services []*plannedStep) (steps []*plannedStep) {
	if !p.wanted.GetPrune() {
		return nil
	}
	canary := slices.IndexFunc(services, func(s *plannedStep) bool { return s.GetStatus().GetCanaries() })
	newPorts := map[string][]publication{}
	for _, s := range p.wanted.GetServices() {
		newPorts[nameOf(s)] = p.newPorts(s)
	}
	for _, name := range p.record.GetLeftServices() {
		left, ports := p.have[name], portSet(p.presentPorts(name))
		removal := &modelv1.ServiceRemoval{Service: left.GetId()}
		step := &plannedStep{path: []string{"services"}, DeploymentStep: &modelv1.DeploymentStep{
			Name: name, Wanted: &modelv1.DeploymentStep_Removal{Removal: removal}, Status: &modelv1.StepStatus{Action: removes}}}
		if steps = append(steps, step); canary >= 0 {
			step.Status.State, step.Status.Message = stepPostponed, "service "+name+" is not removed, because "+services[canary].GetName()+hasCanary(services[canary].GetName())
			continue
		}
		step.trial = &controlv1.TrialChange{Request: &controlv1.TrialChange_RemoveService{RemoveService: &controlv1.RemoveServiceRequest{Ref: id.Of(left.GetId()).String()}}}
		for _, s := range p.wanted.GetServices() {
			takesPort := slices.ContainsFunc(newPorts[nameOf(s)], func(port publication) bool { return ports[port.Port] })
			if takesPort || p.takesData(s, left) || p.mayContinueRun(s, left) {
				removal.Obstructs = append(removal.Obstructs, nameOf(s))
			}
		}
	}
	return steps
}

// hasCanary ends the message about a step that waits for the promotion of a service.
func hasCanary(service string) string {
	return ` has a canary; deploy the stack again after "ctl service promote ` + service + `"`
}

// withRemovals returns the steps of services, with each removal before the first service that it obstructs. rest are the other removals.
func withRemovals(services, removals []*plannedStep) (ordered, rest []*plannedStep) {
	obstacles, placed := map[string][]*plannedStep{}, map[*plannedStep]bool{}
	for _, r := range removals {
		for _, name := range r.GetRemoval().GetObstructs() {
			obstacles[name] = append(obstacles[name], r)
		}
	}
	for _, s := range services {
		for _, r := range obstacles[s.GetName()] {
			if !placed[r] {
				ordered, placed[r] = append(ordered, r), true
			}
		}
		ordered = append(ordered, s)
	}
	return ordered, slices.DeleteFunc(removals, func(r *plannedStep) bool { return placed[r] })
}

// checkSuccessors refuses the rollback of s if a service that was added since has taken over its data. A rollback removes no service.
func (p *planner) checkSuccessors(s *modelv1.StackService) {
	for _, name := range p.record.GetLeftServices() {
		if p.takesData(s, p.have[name]) && !slices.ContainsFunc(s.GetTemplate().GetContainer().GetMounts(), volumespec.AllowsWriters) {
			p.fault(below(s.GetPath(), "volumes"), "service %s has taken over the data, and a second writer can damage it; first remove that service: ctl service rm %[1]s", name)
		}
	}
}

// takesData reports whether s gets a volume or a host path that it cannot share with another service.
func (p *planner) takesData(s *modelv1.StackService, from *modelv1.Service) bool {
	return slices.ContainsFunc(s.GetTemplate().GetContainer().GetMounts(), func(m *modelv1.Mount) bool {
		if !slices.ContainsFunc(targetOf(p.snap, from).GetContainer().GetMounts(), func(o *modelv1.Mount) bool { return compete(m, o) }) {
			return false
		}
		had := targetOf(p.snap, p.have[nameOf(s)]).GetContainer().GetMounts()
		return !slices.ContainsFunc(had, func(o *modelv1.Mount) bool { return hasSameSource(m, o) && o.GetReadOnly() == m.GetReadOnly() })
	})
}

func hasSameSource(a, b *modelv1.Mount) bool {
	return a.GetType() == b.GetType() && a.GetSource() == b.GetSource() && a.GetSource() != ""
}

// compete reports whether two services must not have these mounts at the same time. Often only one node can attach a cluster volume.
func compete(a, b *modelv1.Mount) bool {
	bothWrite := volumespec.Writes(a) && volumespec.Writes(b) && !strings.HasSuffix(a.GetSource(), ".sock")
	return hasSameSource(a, b) && (bothWrite || volumespec.IsCluster(a))
}

// mayContinueRun reports whether s is a new job, and so can be another name for a job whose run has not ended.
func (p *planner) mayContinueRun(s *modelv1.StackService, job *modelv1.Service) bool {
	last := servicemode.LastRun(job)
	return last != nil && last.GetEndedAt() == 0 && servicemode.IsJob(s.GetSpec()) && p.have[nameOf(s)] == nil
}
