package deployments

import (
	"maps"
	"slices"
	"strings"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/portspec"
	"github.com/skep-project/skep/internal/servicemode"
	"github.com/skep-project/skep/internal/volumespec"
	"github.com/skep-project/skep/manager/store"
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
			for _, s := range p.wanted.GetServices() {
				p.refuseSecondWriter(s, left, "which stays until the canaries of "+services[canary].GetName()+" are promoted")
			}
			continue
		}
		step.trial = &controlv1.TrialChange{Request: &controlv1.TrialChange_RemoveService{RemoveService: &controlv1.RemoveServiceRequest{Ref: id.Of(left.GetId()).String()}}}
		for _, s := range p.wanted.GetServices() {
			takesPort := slices.ContainsFunc(newPorts[nameOf(s)], func(port publication) bool { return ports[port.Port] })
			if takesPort || len(takenMounts(p.snap, s, p.have[nameOf(s)], left)) > 0 || p.mayContinueRun(s, left) {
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

// checkSuccessors refuses a rollback if a service that it leaves as it is has taken over the data of another one.
func (p *planner) checkSuccessors() {
	for _, name := range slices.Sorted(maps.Keys(p.have)) {
		if other := p.have[name]; p.services[name] == nil && !servicemode.IsJob(other.GetSpec()) {
			for _, s := range p.wanted.GetServices() {
				p.refuseSecondWriter(s, other, "which a rollback does not remove")
			}
		}
	}
}

// refuseSecondWriter adds a fault if s would write to the data of another service, which stays for the reason why.
func (p *planner) refuseSecondWriter(s *modelv1.StackService, other *modelv1.Service, why string) {
	for _, m := range takenMounts(p.snap, s, p.have[nameOf(s)], other) {
		if name := other.GetSpec().GetName(); !volumespec.AllowsWriters(m) {
			p.fault(below(s.GetPath(), "volumes"), "a second writer can damage the data of service %s, %s; first remove that service: ctl service rm %[1]s", name, why)
			return
		}
	}
}

// takenMounts returns the volumes and host paths that s gets, and cannot share with the service from. old is s before its step, or nil.
func takenMounts(snap *store.Snapshot, s *modelv1.StackService, old, from *modelv1.Service) (taken []*modelv1.Mount) {
	for _, m := range s.GetTemplate().GetContainer().GetMounts() {
		competes := slices.ContainsFunc(targetOf(snap, from).GetContainer().GetMounts(), func(o *modelv1.Mount) bool { return compete(m, o) })
		isKept := func(o *modelv1.Mount) bool { return hasSameSource(m, o) && o.GetReadOnly() == m.GetReadOnly() }
		if competes && !slices.ContainsFunc(targetOf(snap, old).GetContainer().GetMounts(), isKept) {
			taken = append(taken, m)
		}
	}
	return taken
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
