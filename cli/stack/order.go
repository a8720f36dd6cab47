package stack

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/skep-project/skep/cli/stack/stackspec"
	"github.com/skep-project/skep/internal/servicemode"
)

// orderedServices returns the services in the order of their deployment, each with the dependencies that the deployment
// follows. A dependency that can never be met is a fault if it is necessary. Otherwise it causes a warning.
func (d *deployment) orderedServices() []stackspec.Service {
	services := slices.Clone(d.Services)
	slices.SortStableFunc(services, func(a, b stackspec.Service) int { return cmp.Compare(len(d.releasedPorts(b)), len(d.releasedPorts(a))) })
	all := byName(services, serviceName)
	for i, s := range services {
		services[i].DependsOn = slices.DeleteFunc(slices.Clone(s.DependsOn), func(on stackspec.Dependency) bool {
			why := d.obstacle(on, all)
			if why != "" {
				d.reject(on, why)
			}
			return why != ""
		})
	}
	d.addPortDependencies(services)
	if ordered, hasCycle := dependenciesFirst(services); !hasCycle {
		return ordered
	}
	d.breakCycles(services)
	ordered, _ := dependenciesFirst(services)
	return ordered
}

func serviceName(s stackspec.Service) string { return s.Spec.GetName() }

// isNecessary reports whether a service must not be deployed without its dependency. Docker Swarm ignores a list of names, so
// its files can have any.
func isNecessary(on stackspec.Dependency) bool {
	return !on.Optional && on.Condition != stackspec.Started
}

// reject reports a dependency that the deployment cannot follow.
func (d *deployment) reject(on stackspec.Dependency, why string) {
	if isNecessary(on) {
		d.fault(on.Path, fmt.Errorf("%s can never be met, because %s", on.Condition, why))
	} else {
		d.warn(on.Path, "no effect, because %s", why)
	}
}

func (d *deployment) warn(at stackspec.Path, format string, args ...any) {
	d.streams().Warn(d.describe(stackspec.Fault{Path: at, Text: fmt.Sprintf(format, args...)}))
}

// obstacle returns why the deployment cannot meet a dependency on one of the services, or "".
func (d *deployment) obstacle(on stackspec.Dependency, services map[string]stackspec.Service) string {
	other, exists := services[on.Service]
	switch isJob := servicemode.IsJob(other.Spec); {
	case !exists:
		return "the deployment has no service " + on.Service
	case on.Condition == stackspec.Started:
		return ""
	case on.Condition == stackspec.Completed && !isJob:
		return "service " + on.Service + " is no job, so it does not complete; add deploy: {mode: replicated-job} to it"
	case on.Condition == stackspec.Healthy && isJob:
		return "service " + on.Service + " is a job, so it does not stay healthy; use the condition " + string(stackspec.Completed)
	case !other.RunOnDeploy && scheduleAfter(d.have.services[on.Service].GetService().GetSpec(), other.Spec) != nil:
		return "job " + on.Service + " has a schedule, so a deployment starts no run; add x-skep: {run-on-deploy: true} to it"
	}
	return ""
}

// addPortDependencies lets each service that takes over a port depend on the service that gives it up. The managers would refuse
// the other order.
func (d *deployment) addPortDependencies(services []stackspec.Service) {
	released := make(map[port][]publisher)
	for _, s := range services {
		for p, by := range d.releasedPorts(s) {
			released[p] = append(released[p], by)
		}
	}
	for i, s := range services {
		publishedPorts(s.Spec, s.Template, func(p port, by publisher) {
			for _, other := range released[p] {
				if other.excludes(by) {
					services[i].DependsOn = append(services[i].DependsOn, stackspec.Dependency{Path: s.Path.With("ports"), Service: other.service, Condition: stackspec.Started})
				}
			}
		})
	}
}

// dependenciesFirst puts each service after those on which it depends, and otherwise keeps their order. A cycle makes that impossible.
func dependenciesFirst(services []stackspec.Service) (ordered []stackspec.Service, hasCycle bool) {
	all := byName(services, serviceName)
	finished := make(map[string]bool) // false while the dependencies of a service are visited
	var visit func(name string)
	visit = func(name string) {
		if _, seen := finished[name]; seen {
			return
		}
		finished[name] = false
		for _, on := range all[name].DependsOn {
			visit(on.Service)
			hasCycle = hasCycle || !finished[on.Service]
		}
		finished[name], ordered = true, append(ordered, all[name])
	}
	for _, s := range services {
		visit(serviceName(s))
	}
	return ordered, hasCycle
}

// breakCycles rejects each dependency that closes a cycle. It keeps the necessary ones first, and then those for ports.
func (d *deployment) breakCycles(services []stackspec.Service) {
	kept := make(map[string][]stackspec.Dependency)
	var leadsTo func(from, to string, seen map[string]bool) bool
	leadsTo = func(from, to string, seen map[string]bool) bool {
		if from == to || seen[from] {
			return from == to
		}
		seen[from] = true
		return slices.ContainsFunc(kept[from], func(on stackspec.Dependency) bool { return leadsTo(on.Service, to, seen) })
	}
	isForPort := func(on stackspec.Dependency) bool { return !isNecessary(on) && on.Path[len(on.Path)-1] == "ports" }
	isOther := func(on stackspec.Dependency) bool { return !isNecessary(on) && !isForPort(on) }
	for _, selects := range []func(stackspec.Dependency) bool{isNecessary, isForPort, isOther} {
		for _, s := range services {
			for _, on := range s.DependsOn {
				switch name := serviceName(s); {
				case !selects(on):
				case leadsTo(on.Service, name, map[string]bool{}):
					d.reject(on, "service "+on.Service+" is part of a cycle of dependencies")
				default:
					kept[name] = append(kept[name], on)
				}
			}
		}
	}
	for i, s := range services {
		services[i].DependsOn = kept[serviceName(s)]
	}
}

// isAwaited reports whether a service of the stack waits for the tasks of the service with the name.
func (d *deployment) isAwaited(name string) bool {
	return slices.ContainsFunc(d.Services, func(s stackspec.Service) bool {
		return slices.ContainsFunc(s.DependsOn, func(on stackspec.Dependency) bool { return on.Service == name && on.Condition != stackspec.Started })
	})
}
