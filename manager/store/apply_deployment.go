package store

import (
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/lazy"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	deploymentRunning         = modelv1.DeploymentState_DEPLOYMENT_STATE_RUNNING
	deploymentAwaitsPromotion = modelv1.DeploymentState_DEPLOYMENT_STATE_AWAITS_PROMOTION
	deploymentCancelled       = modelv1.DeploymentState_DEPLOYMENT_STATE_CANCELLED
)

func deploymentChange(d *modelv1.Deployment) Change {
	return Change{Kind: KindDeployment, Key: d.GetId()}
}

// putDeployment adds a deployment. Only advanceDeployment changes it later.
func (s *state) putDeployment(d *modelv1.Deployment) *Conflict {
	if bad := checkID(KindDeployment, d.GetId()); bad != nil {
		return bad
	}
	switch {
	case d.GetStack() == "" || d.GetNumber() == 0 || d.GetState() == 0:
		return conflictf(KindDeployment, d.GetId(), "needs a stack, a number and a state")
	case s.deployment(d.GetId()) != nil:
		return conflictf(KindDeployment, d.GetId(), "exists already")
	}
	for other := range s.deploymentsFrom(deploymentByStack, d.GetStack(), d.GetNumber()) {
		return conflictf(KindDeployment, other.GetId(), "of stack %s already has number %d", d.GetStack(), other.GetNumber())
	}
	if d.GetState() == deploymentRunning {
		for other := range s.deploymentsFrom(deploymentOpen, d.GetStack(), 0) {
			if other.GetState() == deploymentRunning {
				return conflictf(KindDeployment, other.GetId(), "of stack %s is still running", d.GetStack())
			}
		}
	} else {
		endDeployment(d, s.now)
	}
	d.Meta = s.newMeta(nil)
	put(s, &s.deployments, d, deploymentChange(d))
	return nil
}

func (s *state) advanceDeployment(p *modelv1.DeploymentProgress) *Conflict {
	old := s.deployment(p.GetDeployment())
	d, bad := advanced(old, p, s.now)
	if bad != nil {
		return bad
	}
	d.Meta = s.newMeta(old.GetMeta())
	c := deploymentChange(d)
	c.Observed = d.GetState() == old.GetState()
	put(s, &s.deployments, d, c)
	return nil
}

// Advanced returns the deployment d after the progress p, at the log time now. The result has the Meta of d, and shares the
// unchanged steps with d and the new statuses with p. Advanced does not change d or p.
//
// A state other than RUNNING ends the deployment: the result has the time of the end, and has no credentials for registries and
// no passwords of volumes. The error is a *Conflict if d is nil, does not have a step of p, or has ended. The only change after
// the end is from AWAITS_PROMOTION to a last state.
func Advanced(d *modelv1.Deployment, p *modelv1.DeploymentProgress, now int64) (*modelv1.Deployment, error) {
	next, bad := advanced(d, p, now)
	if bad != nil {
		return nil, bad
	}
	return next, nil
}

func advanced(old *modelv1.Deployment, p *modelv1.DeploymentProgress, now int64) (*modelv1.Deployment, *Conflict) {
	if old == nil {
		return nil, conflictf(KindDeployment, p.GetDeployment(), "does not exist")
	}
	d := shallowCopy(old)
	if old.GetState() != deploymentRunning {
		isLastState := p.GetState() != 0 && p.GetState() != deploymentRunning && p.GetState() != deploymentAwaitsPromotion
		if old.GetState() != deploymentAwaitsPromotion || !isLastState || len(p.GetSteps()) > 0 {
			return nil, conflictf(KindDeployment, old.GetId(), "has ended")
		}
		d.State, d.Reason = p.GetState(), p.GetReason()
		return d, nil
	}
	if len(p.GetSteps()) > 0 || p.GetState() != 0 { // empty progress only checks that the deployment is running
		d.Steps = slices.Clone(old.GetSteps())
	}
	for _, progress := range p.GetSteps() {
		i := progress.GetStep()
		if uint64(i) >= uint64(len(d.GetSteps())) {
			return nil, conflictf(KindDeployment, old.GetId(), "has %d steps, and none with the index %d", len(d.GetSteps()), i)
		}
		d.Steps[i] = shallowCopy(d.GetSteps()[i])
		d.Steps[i].Status = progress.GetStatus()
	}
	if p.GetState() != 0 {
		d.State, d.Reason = p.GetState(), p.GetReason()
	}
	if d.GetState() != deploymentRunning {
		endDeployment(d, now)
	}
	return d, nil
}

// endedPassword and endedPasswordText are a copy of the rule of volumespec.HidePasswords. That rule may learn more passwords,
// but every version must apply an entry alike, so the copy must never change. A new rule for apply needs a new field in
// DeploymentProgress.
var endedPassword = lazy.Regexp(`(?i)((?:^|[,="])\s*(?:pass|secret)[^=,]*=)(?:,,|[^,])*`)

const endedPasswordText = "${1}(hidden)"

// endDeployment sets the time of the end, and deletes the credentials that only a running deployment needs. The caller owns d
// and its list of steps, but not the steps.
func endDeployment(d *modelv1.Deployment, now int64) {
	d.EndedAt, d.RegistryAuths = now, nil
	for i, step := range d.GetSteps() {
		for j, m := range step.GetService().GetTemplate().GetContainer().GetMounts() {
			options := m.GetVolumeOptions()["o"]
			hidden := endedPassword().ReplaceAllString(options, endedPasswordText)
			if hidden == options {
				continue
			}
			if d.GetSteps()[i] == step {
				d.Steps[i] = proto.CloneOf(step)
			}
			d.GetSteps()[i].GetService().GetTemplate().GetContainer().GetMounts()[j].VolumeOptions["o"] = hidden
		}
	}
}

// shallowCopy returns a message that shares the values of all fields with m, also those that this version does not know.
func shallowCopy[M proto.Message](m M) M {
	from := m.ProtoReflect()
	to := from.New()
	from.Range(func(f protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		to.Set(f, v)
		return true
	})
	to.SetUnknown(from.GetUnknown())
	return to.Interface().(M) //nolint:forcetypeassert // New returns the type of its receiver
}

// removeDeployment deletes a deployment and its claims, and so the old versions of configs that only it has kept.
func (s *state) removeDeployment(x id.ID) {
	if d := s.deployment(x[:]); d != nil {
		drop(s, &s.deployments, d, deploymentChange(d))
		s.dropClaimsOf(x)
	}
}

// restoreDeployments begins a new history. The state can be days old, and nobody waits for its running deployments any more, so
// they end. Apply stores the reason, so the text must never change.
func (s *state) restoreDeployments() {
	const reason = "the swarm was restored or recovered while the deployment was running"
	for _, d := range slices.Collect((&Snapshot{state: s}).OpenDeployments()) {
		if d.GetState() == deploymentRunning { // the canaries of the others are in the state too
			_ = s.advanceDeployment(&modelv1.DeploymentProgress{Deployment: d.GetId(), State: deploymentCancelled, Reason: reason}) // it exists and is running
		}
	}
}

// deployment describes the start, the end and the deletion of a deployment. It has no text that a user wrote.
func (t *changeText) deployment(a, b *modelv1.Deployment) {
	state := enumText(b.GetState().String(), "DEPLOYMENT_STATE_")
	if b == nil {
		t.addIf(true, "number %d deleted", a.GetNumber())
		return
	}
	if a != nil {
		t.addIf(true, "number %d %s", b.GetNumber(), state)
		return
	}
	t.addIf(true, "number %d started", b.GetNumber())
	t.addIf(b.GetRollbackTo() != 0, "returns to %d", b.GetRollbackTo())
	t.addIf(b.GetState() != deploymentRunning, "%s", state)
}

// isQuietDeploymentChange reports whether the audit trail leaves out c, because c is the progress of steps, or because a record has
// made room for newer ones of its stack.
func (s *state) isQuietDeploymentChange(before *state, c Change) bool {
	if c.Kind != KindDeployment || s.deployment(c.Key) != nil {
		return c.Kind == KindDeployment && c.Observed
	}
	for range s.deploymentsFrom(deploymentByStack, before.deployment(c.Key).GetStack(), 0) {
		return true
	}
	return false
}
