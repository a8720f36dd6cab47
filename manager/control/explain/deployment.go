package explain

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/control/display"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// An openChange is a change of a service that a deployment has planned and not made.
type openChange struct {
	d    *modelv1.Deployment
	step *modelv1.DeploymentStep
}

// openChangesOf returns those of the service with a name. The deployment of another stack can have one, for a shared secret or config.
func openChangesOf(newest []*modelv1.Deployment, service string) (found []openChange) {
	for _, d := range newest {
		for _, step := range d.GetSteps() {
			isOfService := step.GetName() == service && step.GetNetwork() == nil && step.GetFile() == nil
			if isOfService && changeVerbs[step.GetStatus().GetAction()] != "" && !isMade(step) {
				found = append(found, openChange{d, step})
			}
		}
	}
	return found
}

var changeVerbs = map[modelv1.StepAction]string{
	modelv1.StepAction_STEP_ACTION_CREATE: "create", modelv1.StepAction_STEP_ACTION_UPDATE: "update", modelv1.StepAction_STEP_ACTION_REMOVE: "remove",
}

func isMade(step *modelv1.DeploymentStep) bool {
	state := step.GetStatus().GetState()
	return state >= modelv1.StepState_STEP_STATE_STARTED && state <= modelv1.StepState_STEP_STATE_FAILED
}

// waits reports whether the deployment can still make the change.
func (c openChange) waits() bool {
	return c.d.GetState() == modelv1.DeploymentState_DEPLOYMENT_STATE_RUNNING && c.step.GetStatus().GetState() <= modelv1.StepState_STEP_STATE_WAITING
}

// cause returns "deployment 3 of stack shop waits to update it".
func (c openChange) cause() string {
	verb := "did not"
	if c.waits() {
		verb = "waits to"
	}
	return fmt.Sprintf("deployment %d of stack %s %s %s it", c.d.GetNumber(), c.d.GetStack(), verb, changeVerbs[c.step.GetStatus().GetAction()])
}

// reason returns why the change is not made, or "".
func (c openChange) reason() string {
	switch status := c.step.GetStatus(); {
	case status.GetState() > modelv1.StepState_STEP_STATE_WAITING:
		return cmp.Or(status.GetMessage(), c.d.GetReason())
	case !c.waits(): // a message of the step is from the time before the end
		return c.d.GetReason()
	case status.GetMessage() != "":
		return status.GetMessage()
	case c.step.GetRemoval() != nil:
		return "the other services must be deployed first"
	}
	var awaited []string
	for _, on := range slices.Concat(c.step.GetService().GetDependsOn(), c.step.GetOutsideUpdate().GetDependsOn()) {
		if c.awaits(on) {
			awaited = append(awaited, on.GetService())
		}
	}
	if len(awaited) == 0 {
		return ""
	}
	return "the deployment waits for " + display.ServiceNames(awaited)
}

// awaits reports whether the step of a dependency has not come far enough.
func (c openChange) awaits(on *modelv1.Dependency) bool {
	last := modelv1.StepState_STEP_STATE_STARTED
	if on.GetCondition() == modelv1.DependencyCondition_DEPENDENCY_CONDITION_UNSPECIFIED {
		last = modelv1.StepState_STEP_STATE_WAITING
	}
	return slices.ContainsFunc(c.d.GetSteps(), func(other *modelv1.DeploymentStep) bool {
		return other.GetService() != nil && other.GetName() == on.GetService() && other.GetStatus().GetState() <= last
	})
}

func (c openChange) command() string {
	return fmt.Sprintf("ctl stack history %s %d", c.d.GetStack(), c.d.GetNumber())
}

// openChanges adds that the newest deployment of a stack waits to change a service, or has left it out.
func (e *explainer) openChanges(newest []*modelv1.Deployment, svc *modelv1.Service) {
	name := svc.GetSpec().GetName()
	for _, c := range openChangesOf(newest, name) {
		r := rankNoted
		if c.waits() {
			r = rankWaiting
		}
		started := fmt.Sprintf("user %s started the deployment at %s", c.d.GetDeployer().GetName(), formatTime(c.d.GetMeta().GetCreatedAt()))
		e.add(r, name+": "+c.cause(), c.command(), c.reason(), started)
	}
}

// uncreatedService returns the error for a service that a deployment has not created, or nil if no deployment has that name.
func uncreatedService(newest []*modelv1.Deployment, name string) error {
	for _, c := range openChangesOf(newest, name) {
		if c.step.GetStatus().GetAction() != modelv1.StepAction_STEP_ACTION_CREATE {
			continue
		}
		text := c.cause()
		if reason := c.reason(); reason != "" {
			text += ": " + rpc.OneLine(reason, display.MaxText)
		}
		return rpc.Refuse(rpc.Errorf(errdefs.ErrNotFound, "service %s does not exist: %s", name, text), c.command())
	}
	return nil
}
