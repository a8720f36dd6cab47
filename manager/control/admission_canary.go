package control

import (
	"fmt"
	"maps"
	"slices"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rollout"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/volumespec"
	"github.com/skep-project/skep/manager/orchestrate"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// setCanaries gives the update the number of canaries in the request. Without one, the number is as package orchestrate has left it.
func (a *admission) setCanaries() error {
	if a.stack.GetRollback() && rollout.Of(a.svc).Canaries > 0 {
		orchestrate.SetCanaries(a.svc, 0)
	}
	if a.canaries == 0 {
		return nil
	}
	if err := a.checkCanaryRequest(); err != nil {
		return err
	}
	service, was := a.svc.GetSpec().GetName(), rollout.Of(a.old)
	unfinished := (was.InProgress || was.Paused) && was.Kind != rollout.Moves
	switch {
	case a.svc.GetTarget() == a.svc.GetCurrent(): // there is no new revision to try
		return nil
	case a.canaries < was.Canaries:
		return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "service %s: the number of canaries cannot go down from %d to %d", service, was.Canaries, a.canaries),
			"keep the number, or go back first with: ctl service rollback "+service)
	case was.Canaries == 0 && unfinished:
		return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "service %s: a canary cannot begin before the last update or rollback has completed", service),
			fmt.Sprintf(`let it complete or roll it back, or update without a canary; "ctl explain %s" shows the progress`, service))
	}
	orchestrate.SetCanaries(a.svc, a.canaries)
	return nil
}

func (a *admission) checkCanaryRequest() error {
	switch name := a.svc.GetSpec().GetName(); {
	case a.origin == rollback:
		return rpc.Errorf(errdefs.ErrInvalidArgument, "service %s: a rollback cannot set the number of canaries", name)
	case a.svc.GetSpec().GetReplicated() == nil:
		return rpc.Refuse(rpc.Errorf(errdefs.ErrInvalidArgument, "service %s: jobs and global services cannot have canaries", name), "update it without a canary")
	default:
		return checkCanaryCount(name, a.canaries)
	}
}

// checkCanaryTarget refuses a revision for canaries that cannot wait beside the current one.
func (a *admission) checkCanaryTarget() error {
	if rollout.Of(a.svc).Canaries == 0 || a.svc.GetTarget() == a.old.GetTarget() {
		return nil
	}
	name := a.svc.GetSpec().GetName()
	if volume := volumespec.NewPin(a.templateOf(a.svc.GetCurrent()), a.templateOf(a.svc.GetTarget())); volume != nil {
		return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "service %s: a canary cannot pin volume %s, because the other tasks could start without its data", name, volume.GetSource()),
			"pin the volume in an update without a canary")
	}
	for c := range a.tx.ClaimsOn(store.ClaimRotation, "") {
		next, ft := a.tx.File(id.Of(c.GetOwner())), secrets
		if next.GetKind() == configs.kind {
			ft = configs
		}
		if next != nil && ft.concernsCanaries(a.tx.Snapshot, a.svc, next) { // a team does not see the files of others
			return fmt.Errorf("service %s: a canary cannot begin: %w", name, ft.refuseRotating(next))
		}
	}
	return nil
}

// canaryWarnings names the parts of a request that canaries do not limit.
func (a *admission) canaryWarnings() (warnings []string) {
	old, spec, n := a.old.GetSpec(), a.svc.GetSpec(), rollout.Of(a.svc).Canaries
	if n == 0 {
		if a.canaries > 0 && a.template == nil {
			return []string{"service " + spec.GetName() + " gets no canary, because the update replaces no task"}
		}
		return nil
	}
	atOnce := func(what string, changed bool) {
		if changed {
			warnings = append(warnings, fmt.Sprintf("a change to the %s of service %s applies at once, not only to its canaries", what, spec.GetName()))
		}
	}
	atOnce("labels", !maps.Equal(ownLabels(old), ownLabels(spec)))
	atOnce("published ports", !slices.EqualFunc(old.GetPorts(), spec.GetPorts(), func(x, y *modelv1.PublishedPort) bool { return proto.Equal(x, y) }))
	atOnce("endpoint mode", old.GetEndpointMode() != spec.GetEndpointMode())
	atOnce("aliases", !maps.Equal(aliasSet(a.running), aliasSet(a.templateOf(a.svc.GetTarget()))))
	if replicas := spec.GetReplicated().GetReplicas(); replicas > 0 && replicas <= n {
		warnings = append(warnings, fmt.Sprintf("each task of service %s is a canary, so none keeps the current version", spec.GetName()))
	}
	return warnings
}

// ownLabels returns the labels of a service without the one that each deployment of a new image changes.
func ownLabels(spec *modelv1.ServiceSpec) map[string]string {
	labels := maps.Clone(spec.GetLabels())
	delete(labels, clusterspec.StackImageLabel)
	return labels
}

// aliasSet returns the aliases of a template, each after the id of its network.
func aliasSet(t *modelv1.TaskTemplate) map[string]bool {
	set := make(map[string]bool)
	for _, m := range t.GetNetworks() {
		for _, alias := range m.GetAliases() {
			set[string(m.GetNetwork())+alias] = true
		}
	}
	return set
}
