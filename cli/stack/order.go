package stack

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/skep-project/skep/cli/stack/stackspec"
	"github.com/skep-project/skep/internal/servicemode"
)

// allAtOnce begins the warning about a dependency that a deployment cannot follow.
const allAtOnce = "no effect: all services start at the same time, because "

// orderedServices returns the services in the order of their deployment, each with the dependencies that the deployment
// follows. If it cannot follow one that is necessary, it warns and follows none.
func (d *deployment) orderedServices() []stackspec.Service {
	services := slices.Clone(d.Services)
	slices.SortStableFunc(services, func(a, b stackspec.Service) int { return cmp.Compare(len(d.releasedPorts(b)), len(d.releasedPorts(a))) })
	if d.selectDependencies(services) {
		d.addPortDependencies(services)
		ordered, cycle := dependenciesFirst(services)
		if cycle == nil {
			return ordered
		}
		d.warn(cycle.Path, allAtOnce+"service %s is part of a cycle of dependencies", cycle.Service)
	}
	for i := range services {
		services[i].DependsOn = nil
	}
	return services
}

func (d *deployment) warn(at stackspec.Path, format string, args ...any) {
	d.streams().Warn(d.describe(stackspec.Fault{Path: at, Text: fmt.Sprintf(format, args...)}))
}

// selectDependencies removes the dependencies that cannot be met from services, each with a warning. It reports whether
// some are left, and all that were removed were optional or needed no wait.
func (d *deployment) selectDependencies(services []stackspec.Service) bool {
	all := byName(services, func(s stackspec.Service) string { return s.Spec.GetName() })
	left, complete := 0, true
	for i, s := range services {
		services[i].DependsOn = nil
		for _, on := range s.DependsOn {
			switch why := d.obstacle(on, all); {
			case why == "":
				services[i].DependsOn = append(services[i].DependsOn, on)
				left++
			case on.Optional || on.Condition == stackspec.Started:
				d.warn(on.Path, "no effect, because %s", why)
			default:
				d.warn(on.Path, allAtOnce+"%s", why)
				complete = false
			}
		}
	}
	return left > 0 && complete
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
	case d.c.Bool("detach"):
		return "--detach does not wait for the condition " + string(on.Condition)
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

// dependenciesFirst puts each service after those on which it depends, and otherwise keeps their order. If that is impossible,
// it returns a dependency that closes a cycle.
func dependenciesFirst(services []stackspec.Service) (ordered []stackspec.Service, cycle *stackspec.Dependency) {
	all := byName(services, func(s stackspec.Service) string { return s.Spec.GetName() })
	finished := make(map[string]bool) // false while the dependencies of a service are visited
	var visit func(name string)
	visit = func(name string) {
		if _, seen := finished[name]; seen {
			return
		}
		finished[name] = false
		for _, on := range all[name].DependsOn {
			if visit(on.Service); !finished[on.Service] {
				cycle = cmp.Or(cycle, &on)
			}
		}
		finished[name], ordered = true, append(ordered, all[name])
	}
	for _, s := range services {
		visit(s.Spec.GetName())
	}
	return ordered, cycle
}

// isAwaited reports whether a service of the stack waits for the tasks of the service with the name.
func (d *deployment) isAwaited(name string) bool {
	return slices.ContainsFunc(d.Services, func(s stackspec.Service) bool {
		return slices.ContainsFunc(s.DependsOn, func(on stackspec.Dependency) bool { return on.Service == name && on.Condition != stackspec.Started })
	})
}
