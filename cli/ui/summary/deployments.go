package summary

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/ui/state"
	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// maxReasonBytes limits the reason of a deployment in a sentence. Its history has the rest.
const maxReasonBytes = 300

func isRunning(d *controlv1.DeploymentView) bool {
	return d.GetState() == modelv1.DeploymentState_DEPLOYMENT_STATE_RUNNING
}

// IsNotable reports whether a deployment is running, has failed, or was cancelled before its last change. d can be nil.
func IsNotable(d *controlv1.DeploymentView) bool {
	if d.GetState() == modelv1.DeploymentState_DEPLOYMENT_STATE_CANCELLED {
		return len(d.GetSteps()) == 0 || slices.ContainsFunc(d.GetSteps(), isLeftOut)
	}
	return isRunning(d) || state.HasStopped(d)
}

// isLeftOut reports whether the change of a step is not made.
func isLeftOut(step *controlv1.StepView) bool {
	return step.GetStatus().GetAction() != modelv1.StepAction_STEP_ACTION_UNSPECIFIED && !formatter.IsApplied(step.GetStatus())
}

// NotableDeployments returns the newest deployments for which IsNotable is true: first those that have stopped, the latest first.
func NotableDeployments(s *state.Swarm) []*controlv1.DeploymentView {
	found := state.Where(s.Deployments, IsNotable)
	slices.SortStableFunc(found, func(a, b *controlv1.DeploymentView) int { return cmp.Compare(b.GetEndedAt(), a.GetEndedAt()) })
	return found
}

// withDeployments adds the deployments that have stopped or are running. They do not raise the level: the services show whether
// clients are affected, and a failure stays in the history also if an operator repairs the services with other commands.
func withDeployments(l Lines, s *state.Swarm) Lines {
	notable := NotableDeployments(s)
	if len(notable) == 0 || s.Contact != state.Live {
		return l
	}
	stopped, running := state.Where(notable, state.HasStopped), state.Where(notable, isRunning)
	stacks := func(all []*controlv1.DeploymentView) string {
		return List(Names(all, (*controlv1.DeploymentView).GetStack))
	}
	if len(running) == 1 {
		l.Second = sentences(l.Second, Deployment(s, running[0]))
	} else if len(running) > 1 {
		l.Second = sentences(l.Second, "The stacks "+stacks(running)+" are being deployed.")
	}
	if len(stopped) > 0 {
		l.Second = sentences(l.Second, deploymentInFull(s, stopped[0]))
	}
	if others := len(stopped) - 1; others > 0 {
		l.Second = sentences(l.Second, Verb(others, "The deployment of stack ", "The deployments of the stacks ")+stacks(stopped[1:])+Verb(others, " has", " have")+" not succeeded either.")
	}
	return l
}

// noChange returns what is said about a swarm in which no change is known.
func noChange(s *state.Swarm) string {
	if s.DeploymentsUnknown {
		return "No service is being updated, but it is not known whether a stack is being deployed."
	}
	return "Nothing is being changed."
}

// Deployment says who has started a deployment for which IsNotable is true, and since when it runs or when it has stopped.
func Deployment(s *state.Swarm, d *controlv1.DeploymentView) string {
	return "Deployment " + deploymentState(s, d) + "."
}

func deploymentState(s *state.Swarm, d *controlv1.DeploymentView) string {
	text := fmt.Sprintf("%d of stack %s by %s ", d.GetNumber(), d.GetStack(), rpc.OneLine(d.GetUser(), maxReasonBytes))
	switch {
	case isRunning(d):
		return text + "has been running since " + moment(s, d.GetStartedAt())
	case d.GetState() == modelv1.DeploymentState_DEPLOYMENT_STATE_CANCELLED:
		return text + "was cancelled at " + moment(s, d.GetEndedAt())
	}
	return text + "failed at " + moment(s, d.GetEndedAt())
}

// moment formats a time in UTC, with its day unless that is today.
func moment(s *state.Swarm, at int64) string {
	date := func(at int64) string { return time.Unix(0, at).UTC().Format("2 Jan 2006") }
	if date(at) == date(s.Now) {
		return Minute(at) + " UTC"
	}
	return Minute(at) + " UTC on " + date(at)
}

// deploymentInFull is Deployment with the reason, the services that were left out, and the next command.
func deploymentInFull(s *state.Swarm, d *controlv1.DeploymentView) string {
	if isRunning(d) {
		return Deployment(s, d)
	}
	text := "Deployment " + deploymentState(s, d)
	if d.GetReason() != "" {
		text += ": " + rpc.OneLine(d.GetReason(), maxReasonBytes)
	}
	return sentences(period(text), sentences(Names(leftOutBy(d), period)...), "Next: "+DeploymentCommand(d)+".")
}

// leftOutBy names the services that a deployment has not deployed or removed, if it has stopped.
func leftOutBy(d *controlv1.DeploymentView) (texts []string) {
	var undeployed, kept []string
	for _, step := range d.GetSteps() {
		switch {
		case isRunning(d) || step.GetKind() != "service" || !isLeftOut(step):
		case step.GetStatus().GetAction() == modelv1.StepAction_STEP_ACTION_REMOVE:
			kept = append(kept, step.GetName())
		default:
			undeployed = append(undeployed, step.GetName())
		}
	}
	if len(undeployed) > 0 {
		texts = append(texts, List(undeployed)+Verb(len(undeployed), " was", " were")+" not deployed")
	}
	if len(kept) > 0 {
		texts = append(texts, List(kept)+Verb(len(kept), " was", " were")+" not removed")
	}
	return texts
}

// DeploymentCommand returns the command that shows the steps of a deployment.
func DeploymentCommand(d *controlv1.DeploymentView) string {
	return fmt.Sprintf("ctl stack history %s %d", d.GetStack(), d.GetNumber())
}

// DeploymentFinding describes a deployment for which IsNotable is true in the form of the managers' findings.
func DeploymentFinding(s *state.Swarm, d *controlv1.DeploymentView) *controlv1.Finding {
	f := &controlv1.Finding{Cause: "deployment " + deploymentState(s, d), Command: DeploymentCommand(d)}
	if d.GetReason() != "" {
		f.Evidence = []string{d.GetReason()}
	}
	f.Evidence = append(f.Evidence, leftOutBy(d)...)
	return f
}

// StackWithDeployment is Stack, followed by the newest deployment if that is notable. The stack can be without services.
func StackWithDeployment(s *state.Swarm, stack *state.Stack) string {
	text := "The stack has no services."
	if len(stack.Services) > 0 {
		text = Stack(stack)
	}
	if !IsNotable(stack.Deployment) {
		return text
	}
	return sentences(text, deploymentInFull(s, stack.Deployment))
}
