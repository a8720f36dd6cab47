package stack

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/progress"
	"github.com/skep-project/skep/cli/stack/stackspec"
	"github.com/skep-project/skep/internal/convergence"
	"github.com/skep-project/skep/internal/rollout"
	"github.com/skep-project/skep/internal/servicemode"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// checkOtherUsers checks the services that use a secret or config of the stack, and that the files do not describe.
func (d *deployment) checkOtherUsers(ctx context.Context) (err error) {
	var outside []string
	for _, v := range d.versions {
		for _, u := range d.have.usersOf(v.named) {
			if d.have.services[u.GetName()] == nil {
				outside = append(outside, formatter.ID(u.GetService()))
			}
		}
	}
	if len(outside) > 0 { // no ids would select all services
		slices.Sort(outside)
		if d.have.outside, err = listServices(ctx, d.api, &controlv1.Filter{Ids: slices.Compact(outside)}); err != nil {
			return err
		}
	}
	for _, v := range d.versions {
		d.checkOutsideUsers(v)
		d.warnOfLeftServices(v)
	}
	return nil
}

// checkOutsideUsers asks for the flag if services outside the stack would get the data of v.
func (d *deployment) checkOutsideUsers(v *version) {
	var names []string
	for _, s := range d.have.outside {
		if v.isOtherIn(s.GetTemplate()) {
			names = append(names, nameOf(s))
		}
	}
	if len(names) > 0 && v.changes() {
		d.needFlag(v, sharedFlag, fmt.Sprintf("the data of %s has changed, and services outside the stack use it: %s", v.object(), strings.Join(names, ", ")), "update them too")
	} else if len(names) > 0 && !d.c.Bool(sharedFlag) {
		d.warn(v.Path, "services outside the stack use an older version of %s: %s; to update them too, add --%s", v.object(), strings.Join(names, ", "), sharedFlag)
	}
}

// warnOfLeftServices names the services of the stack that keep another version than v, because the deployment does not change them.
func (d *deployment) warnOfLeftServices(v *version) {
	for _, name := range slices.Sorted(maps.Keys(d.have.services)) {
		isDeployed := slices.ContainsFunc(d.Services, func(s stackspec.Service) bool { return s.Spec.GetName() == name })
		isPruned := d.c.Bool("prune") && !slices.Contains(d.Inactive, name)
		if !isDeployed && !isPruned && v.isOtherIn(d.have.services[name].GetTemplate()) {
			d.warn(v.Path, "service %s keeps an older version of %s, because this deployment does not include the service", name, v.object())
		}
	}
}

// outsideUpdates returns the actions that give the data of the stack to services outside it. services are the actions for those
// of the stack.
func (d *deployment) outsideUpdates(services []action) (actions []action) {
	lacksFlag := func(v *version) bool { return !v.changes() && !d.c.Bool(sharedFlag) } // for changed data, a fault or a note names the flag
	for _, s := range d.have.outside {
		service, spec, r := nameOf(s), s.GetService().GetSpec(), rollout.Of(s.GetService())
		versions := slices.DeleteFunc(d.otherVersions(s.GetTemplate(), s.GetTemplate()), lacksFlag)
		if len(versions) == 0 {
			if d.c.Bool(sharedFlag) && (r.InProgress || r.Paused) && d.isGettingVersions(s) { // an earlier deployment has begun the update
				d.await(progress.Member{ID: string(s.GetService().GetId()), Name: service, Goal: convergence.Goal{Update: true}}, s.GetService().GetTarget(), nil)
			}
			continue
		}
		at := versions[0].Path
		dependsOn, canary := d.firstUsers(versions, services)
		switch {
		case r.Paused || r.Canaries > 0:
			d.fault(at, fmt.Errorf(`service %s uses %s, and its update waits for an operator; "ctl explain %s" shows how to complete or undo it`, service, versions[0].object(), service))
		case servicemode.IsJob(spec) && spec.GetSchedule() == nil:
			d.warn(at, `job %s keeps an older version of %s, because an update would run the job; "ctl explain %s" shows how to update it`, service, versions[0].object(), service)
		case canary != "":
			d.streams().Warn("service " + service + " is not updated, because " + canary + hasCanary(canary))
		default:
			plan := func(now *controlv1.ServiceView) (update, error) { return d.newOutsideUpdate(now, versions), nil }
			u := d.newOutsideUpdate(s, versions)
			actions = append(actions, action{
				step: step{"Updating service " + service, func(ctx context.Context) error { return d.updateService(ctx, u, plan) }},
				sign: "~", object: "service " + service, differences: u.differences, service: service, dependsOn: dependsOn,
				path: at.With("service " + service), change: &controlv1.TrialChange{Request: &controlv1.TrialChange_UpdateService{UpdateService: u.request}},
			})
		}
	}
	return actions
}

// firstUsers returns the services of the stack that must run with the versions before services outside it get them. canary is
// one of them that needs a promotion, or "".
func (d *deployment) firstUsers(versions []*version, services []action) (users []stackspec.Dependency, canary string) {
	for _, s := range d.Services {
		name := s.Spec.GetName()
		if !slices.ContainsFunc(versions, func(v *version) bool { return len(v.references(s.Template)) > 0 }) {
			continue
		}
		if slices.ContainsFunc(services, func(a action) bool { return a.service == name && a.leavesCanaries }) {
			canary = name
		}
		users = append(users, stackspec.Dependency{Path: s.Path, Service: name, Condition: stackspec.Healthy})
	}
	return users, canary
}

// newOutsideUpdate returns the update that changes only the versions in a service.
func (d *deployment) newOutsideUpdate(old *controlv1.ServiceView, versions []*version) update {
	svc, template := old.GetService(), proto.CloneOf(old.GetTemplate())
	for _, v := range versions {
		for _, r := range v.references(template) {
			r.File = nil // the dry run finds the version by its name
		}
	}
	return update{
		request: &controlv1.UpdateServiceRequest{RequestId: conn.RequestID(), Ref: formatter.ID(svc.GetId()), Version: svc.GetMeta().GetVersion(),
			Spec: svc.GetSpec(), Template: template},
		goal:        convergence.Goal{Update: true, NoRun: svc.GetSpec().GetSchedule() != nil},
		differences: d.versionDifferences(svc, versions),
	}
}
