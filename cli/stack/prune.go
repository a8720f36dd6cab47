package stack

import (
	"context"
	"slices"
	"strings"

	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/stack/stackspec"
	"github.com/skep-project/skep/internal/servicemode"
	"github.com/skep-project/skep/internal/volumespec"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// prunedServices removes the services that the files no longer have. A removal cannot be undone, so it waits for the success of
// the deployment, or until a service is due that the removed one obstructs.
func (d *deployment) prunedServices() (actions []action) {
	for _, name := range d.leftServices() {
		left := d.have.services[name]
		request := &controlv1.RemoveServiceRequest{Ref: formatter.ID(left.GetService().GetId())}
		a := action{
			step: removeServices(d.api, []*controlv1.ServiceView{left})[0], sign: "-", object: "service " + name,
			path: stackspec.Path{"services"}, change: &controlv1.TrialChange{Request: &controlv1.TrialChange_RemoveService{RemoveService: request}},
		}
		if remove := a.do; servicemode.IsJob(left.GetService().GetSpec()) {
			a.do = func(ctx context.Context) error {
				if _, err := d.awaitRun(ctx, request.GetRef(), name); err != nil {
					return err
				}
				return remove(ctx)
			}
		}
		for _, s := range d.Services {
			if d.takesPort(s, left) || d.takesData(s, left) || d.mayContinueRun(s, left) {
				a.obstructs = append(a.obstructs, serviceName(s))
			}
		}
		actions = append(actions, a)
	}
	return actions
}

// withRemovals returns the actions of services, with each removal before the first service that it obstructs. rest are the other removals.
func withRemovals(services, removals []action) (ordered, rest []action) {
	rest = removals
	for _, s := range services {
		var due []action
		due, rest = splitBy(rest, func(r action) bool { return slices.Contains(r.obstructs, s.service) })
		ordered = append(append(ordered, due...), s)
	}
	return ordered, rest
}

// splitBy returns the actions that match, and the others.
func splitBy(actions []action, matches func(action) bool) (matching, others []action) {
	for _, a := range actions {
		if matches(a) {
			matching = append(matching, a)
		} else {
			others = append(others, a)
		}
	}
	return matching, others
}

// takesPort reports whether s gets a port that another service publishes, or publishes it in another way.
func (d *deployment) takesPort(s stackspec.Service, from *controlv1.ServiceView) (takes bool) {
	wanted := make(map[port]bool)
	publishedPorts(s.Spec, s.Template, func(p port, _ publisher) { wanted[p] = true })
	publishedPorts(from.GetService().GetSpec(), from.GetTemplate(), func(p port, _ publisher) { takes = takes || wanted[p] })
	return takes && d.changesPorts(s)
}

// takesData reports whether s gets a volume or a host path that it cannot share with another service.
func (d *deployment) takesData(s stackspec.Service, from *controlv1.ServiceView) bool {
	had := d.have.services[serviceName(s)].GetTemplate().GetContainer().GetMounts()
	return slices.ContainsFunc(s.Template.GetContainer().GetMounts(), func(m *modelv1.Mount) bool {
		isKept := slices.ContainsFunc(had, func(o *modelv1.Mount) bool { return hasSameSource(m, o) && o.GetReadOnly() == m.GetReadOnly() })
		return !isKept && slices.ContainsFunc(from.GetTemplate().GetContainer().GetMounts(), func(o *modelv1.Mount) bool { return compete(m, o) })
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
func (d *deployment) mayContinueRun(s stackspec.Service, job *controlv1.ServiceView) bool {
	last := servicemode.LastRun(job.GetService())
	return last != nil && last.GetEndedAt() == 0 && servicemode.IsJob(s.Spec) && d.have.services[serviceName(s)] == nil
}
