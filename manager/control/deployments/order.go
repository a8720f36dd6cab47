package deployments

import (
	"cmp"
	"slices"

	"github.com/skep-project/skep/internal/servicemode"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// orderedServices returns the services in the order of their deployment, each with the dependencies that the deployment
// follows. A dependency that can never be met is a fault if it is necessary. Otherwise it causes a warning.
func (p *planner) orderedServices() []*modelv1.StackService {
	services, released := slices.Clone(p.wanted.GetServices()), map[string][]publication{}
	for _, s := range services {
		released[nameOf(s)] = p.releasedPorts(s)
	}
	slices.SortStableFunc(services, func(a, b *modelv1.StackService) int {
		return cmp.Compare(len(released[nameOf(b)]), len(released[nameOf(a)]))
	})
	for _, s := range services {
		s.DependsOn = slices.DeleteFunc(s.GetDependsOn(), func(on *modelv1.Dependency) bool {
			why := p.obstacle(on)
			if why != "" {
				p.reject(on, why)
			}
			return why != ""
		})
	}
	addPortDependencies(services, released)
	if ordered, hasCycle := p.dependenciesFirst(services); !hasCycle {
		return ordered
	}
	p.breakCycles(services)
	ordered, _ := p.dependenciesFirst(services)
	return ordered
}

// isNecessary reports whether a service must not be deployed without its dependency. Docker Swarm ignores a list of names, so
// its files can have any.
func isNecessary(on *modelv1.Dependency) bool {
	return !on.GetOptional() && on.GetCondition() != accepted
}

// conditionNames has the conditions as a stack file writes them.
var conditionNames = map[modelv1.DependencyCondition]string{healthy: "service_healthy", completed: "service_completed_successfully"}

// reject reports a dependency that the deployment cannot follow.
func (p *planner) reject(on *modelv1.Dependency, why string) {
	if isNecessary(on) {
		p.fault(on.GetPath(), "%s can never be met, because %s", conditionNames[on.GetCondition()], why)
	} else {
		p.warn(on.GetPath(), "no effect, because %s", why)
	}
}

// obstacle returns why the deployment cannot meet a dependency, or "".
func (p *planner) obstacle(on *modelv1.Dependency) string {
	name := on.GetService()
	other := p.services[name]
	switch isJob := servicemode.IsJob(other.GetSpec()); {
	case other == nil:
		return "the deployment has no service " + name
	case on.GetCondition() == accepted:
		return ""
	case on.GetCondition() == completed && !isJob:
		return "service " + name + " is no job, so it does not complete; add deploy: {mode: replicated-job} to it"
	case on.GetCondition() != completed && isJob:
		return "service " + name + " is a job, so it does not stay healthy; use the condition " + conditionNames[completed]
	case !other.GetRunOnDeploy() && scheduleAfter(p.have[name], other.GetSpec()) != nil:
		return "job " + name + " has a schedule, so a deployment starts no run; add x-skep: {run-on-deploy: true} to it"
	}
	return ""
}

// portsKey ends the path of a dependency that a port causes.
const portsKey = "ports"

func isForPort(on *modelv1.Dependency) bool {
	path := on.GetPath()
	return !isNecessary(on) && len(path) > 0 && path[len(path)-1] == portsKey
}

// addPortDependencies lets each service that takes over a port depend on the service that gives it up. The admission would refuse
// the other order.
func addPortDependencies(services []*modelv1.StackService, released map[string][]publication) {
	type releaser struct {
		publication
		service string
	}
	byPort := map[publication][]releaser{}
	for _, s := range services {
		for _, port := range released[nameOf(s)] {
			byPort[publication{Port: port.Port}] = append(byPort[publication{Port: port.Port}], releaser{port, nameOf(s)})
		}
	}
	for _, s := range services {
		for _, port := range publications(s.GetSpec(), s.GetTemplate()) {
			for _, other := range byPort[publication{Port: port.Port}] {
				if !port.onHost || !other.onHost {
					s.DependsOn = append(s.DependsOn, &modelv1.Dependency{Path: below(s.GetPath(), portsKey), Service: other.service})
				}
			}
		}
	}
}

// dependenciesFirst puts each service after those on which it depends, and otherwise keeps their order. A cycle makes that impossible.
func (p *planner) dependenciesFirst(services []*modelv1.StackService) (ordered []*modelv1.StackService, hasCycle bool) {
	finished := make(map[string]bool) // false while the dependencies of a service are visited
	var visit func(name string)
	visit = func(name string) {
		if _, seen := finished[name]; seen {
			return
		}
		finished[name] = false
		for _, on := range p.services[name].GetDependsOn() {
			visit(on.GetService())
			hasCycle = hasCycle || !finished[on.GetService()]
		}
		finished[name], ordered = true, append(ordered, p.services[name])
	}
	for _, s := range services {
		visit(nameOf(s))
	}
	return ordered, hasCycle
}

// breakCycles rejects each dependency that closes a cycle. It keeps the necessary ones first, and then those for ports.
func (p *planner) breakCycles(services []*modelv1.StackService) {
	kept := make(map[string][]*modelv1.Dependency)
	var leadsTo func(from, to string, seen map[string]bool) bool
	leadsTo = func(from, to string, seen map[string]bool) bool {
		if from == to || seen[from] {
			return from == to
		}
		seen[from] = true
		return slices.ContainsFunc(kept[from], func(on *modelv1.Dependency) bool { return leadsTo(on.GetService(), to, seen) })
	}
	isOther := func(on *modelv1.Dependency) bool { return !isNecessary(on) && !isForPort(on) }
	for _, selects := range []func(*modelv1.Dependency) bool{isNecessary, isForPort, isOther} {
		for _, s := range services {
			for _, on := range s.GetDependsOn() {
				switch name := nameOf(s); {
				case !selects(on):
				case leadsTo(on.GetService(), name, map[string]bool{}):
					p.reject(on, "service "+on.GetService()+" is part of a cycle of dependencies")
				default:
					kept[name] = append(kept[name], on)
				}
			}
		}
	}
	for _, s := range services {
		s.DependsOn = kept[nameOf(s)]
	}
}
