package stack

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/converge"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/cli/progress"
	"github.com/skep-project/skep/internal/convergence"
	"github.com/skep-project/skep/internal/wait"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// pausePerStep is the wait between two questions for each step of the deployment, because each answer has all steps.
const pausePerStep = 200 * time.Microsecond

// maxNamed limits the services in the error of a timeout.
const maxNamed = 20

// A follower shows the progress of a deployment. It decides nothing.
type follower struct {
	api *conn.Conn
	d   *controlv1.DeploymentView
	// screen is nil if the command shows no progress. frame is the last one.
	screen *progress.Screen
	frame  []progress.Line
	// trackers describe the services that have not converged, by id.
	trackers map[string]*convergence.Tracker
	// printed has the messages so far, each with the name of its object.
	printed map[[2]string]bool
}

// follow waits for the end of a deployment, and returns its result. With --detach, it returns as soon as all steps have started that
// need not wait for others.
func follow(ctx context.Context, c *cli.Context, api *conn.Conn, d *controlv1.DeploymentView) error {
	f := &follower{api: api, d: d, trackers: map[string]*convergence.Tracker{}, printed: map[[2]string]bool{}}
	detaches, stack := c.Bool("detach"), d.GetStack()
	if !c.Bool("quiet") && !detaches {
		f.screen = &progress.Screen{W: api.Streams().Err}
		f.screen.Width, _ = api.Streams().Terminal()
	}
	if !slices.ContainsFunc(d.GetSteps(), func(s *controlv1.StepView) bool { return verbs[s.GetStatus().GetAction()] != "" }) {
		api.Streams().Info("stack %s: nothing has changed", stack)
	}
	api.Background("ctl stack history " + stack)
	isNew := func(s *controlv1.StepView) bool {
		return s.GetStatus().GetState() == modelv1.StepState_STEP_STATE_UNSPECIFIED
	}
	err := f.until(ctx, func() bool { return detaches && !slices.ContainsFunc(f.d.GetSteps(), isNew) })
	f.endFrame()
	waiting := strings.Join(f.waitingChanges(), ", ")
	switch {
	case err != nil && waiting != "" && ctx.Err() != nil:
		api.Streams().Info(`the leader continues the deployment with %s; to stop that: ctl stack cancel %s`, waiting, stack)
		fallthrough
	case err != nil:
		return err
	case waiting != "" && f.d.GetState() == modelv1.DeploymentState_DEPLOYMENT_STATE_RUNNING:
		api.Streams().Info(`the leader continues the deployment with %s; "ctl stack history %s" shows the result`, waiting, stack)
	case waiting != "":
		api.Streams().Info("stack %s is not deployed completely: the deployment has not reached %s", stack, waiting)
	}
	if f.d.GetState() == modelv1.DeploymentState_DEPLOYMENT_STATE_FAILED && f.d.GetNumber() > 1 && f.d.GetRollbackTo() == 0 && len(formatter.DeploymentChanges(f.d)) > 0 {
		api.Streams().Info(`the changes so far stay; "ctl stack rollback %s" returns to the last success`, stack)
	}
	if detaches {
		return f.result(true)
	}
	return converge.AndThen(ctx, f.result(false), func() error { return converge.AwaitClosedPorts(ctx, api, inStack(stack)) })
}

// until shows the deployment until it has ended, or enough returns true.
func (f *follower) until(ctx context.Context, enough func() bool) error {
	for seen := uint64(0); ; {
		if err := f.show(); err != nil || f.d.GetState() != modelv1.DeploymentState_DEPLOYMENT_STATE_RUNNING || enough() {
			return err
		}
		if seen != 0 && !wait.Sleep(ctx, pausePerStep*time.Duration(len(f.d.GetSteps()))) {
			return context.Cause(ctx)
		}
		resp, err := conn.ReadForChange(ctx, f.api, controlv1.ControlClient.AwaitDeployment, &controlv1.AwaitDeploymentRequest{Deployment: f.d.GetId(), Seen: seen})
		if conn.Retryable(err) && f.api.Pause(ctx) == nil { // the deployment continues with the next leader
			continue
		}
		if err != nil {
			return explainOldManager(err)
		}
		f.d, seen = resp.GetDeployment(), resp.GetProgress()
		f.observe(resp.GetServices())
	}
}

func (f *follower) observe(states []*controlv1.WatchServiceStatusResponse) {
	for _, step := range f.d.GetSteps() {
		for _, state := range states {
			if x := string(state.GetId()); x == string(step.GetStatus().GetObject()) {
				f.trackers[x] = cmp.Or(f.trackers[x], convergence.TrackerOfStep(step.GetName(), step.GetStatus()))
				f.trackers[x].Observe(state, time.Now())
			}
		}
	}
}

// verbs has Docker's words for the steps.
var verbs = map[modelv1.StepAction]string{
	modelv1.StepAction_STEP_ACTION_CREATE: "Creating", modelv1.StepAction_STEP_ACTION_UPDATE: "Updating", modelv1.StepAction_STEP_ACTION_REMOVE: "Removing",
}

// show prints what is new, in the order in which it has happened, and draws the progress.
func (f *follower) show() error {
	steps, streams := slices.Clone(f.d.GetSteps()), f.api.Streams()
	slices.SortStableFunc(steps, func(a, b *controlv1.StepView) int {
		return cmp.Compare(a.GetStatus().GetTurn()-1, b.GetStatus().GetTurn()-1)
	}) // 0 comes last
	for i, step := range steps {
		status, object := step.GetStatus(), step.GetKind()+" "+step.GetName()
		isNew := func(text string) bool {
			if text == "" || f.printed[[2]string{object, text}] {
				return false
			}
			if f.printed[[2]string{object, text}] = true; f.frame != nil {
				f.draw(steps[:i]) // it shows why the step could start
				f.endFrame()
			}
			return true
		}
		isSent := formatter.IsApplied(status) || status.GetState() == modelv1.StepState_STEP_STATE_REFUSED
		if verb := verbs[status.GetAction()]; isSent && isNew(verb) {
			if err := streams.Println("%s %s", verb, object); err != nil {
				return err
			}
		}
		for _, warning := range status.GetWarnings() {
			if isNew(warning) {
				streams.Warn(warning)
			}
		}
		switch state := status.GetState(); {
		case errorOf(step) != nil || !isNew(status.GetMessage()):
		case state == modelv1.StepState_STEP_STATE_POSTPONED:
			streams.Warn(status.GetMessage())
		default:
			streams.Info("%s", status.GetMessage())
		}
	}
	f.draw(steps)
	return nil
}

// draw shows a line for each service whose step has started.
func (f *follower) draw(steps []*controlv1.StepView) {
	var lines []progress.ServiceLine
	var missing []string
	for _, step := range steps {
		status := step.GetStatus()
		line, t := progress.ServiceLine{Name: step.GetName()}, f.trackers[string(status.GetObject())]
		switch status.GetState() {
		case modelv1.StepState_STEP_STATE_WAITING:
			if status.GetMessage() != "" {
				missing = append(missing, status.GetMessage())
			}
		case modelv1.StepState_STEP_STATE_STARTED:
			if line.Text = "starting"; t != nil {
				line.Text, line.Plain, line.IsFailing = progress.Summary(t, true), progress.Summary(t, false), t.Report().Failure() != ""
				missing = append(missing, step.GetName()+": "+progress.Missing(t))
			}
		case modelv1.StepState_STEP_STATE_FAILED:
			line.Text = "failed: " + progress.Cut(status.GetMessage())
		case modelv1.StepState_STEP_STATE_PARTIAL:
			line.Text, line.IsDone = progress.Cut(strings.TrimPrefix(status.GetMessage(), "service "+step.GetName()+" ")), true
		case modelv1.StepState_STEP_STATE_DONE:
			if line.Text, line.IsDone = "converged", true; status.GetCanaries() {
				line.Text = "canaries wait for: ctl service promote " + step.GetName()
			}
		}
		if status.GetGoal() != nil {
			lines = append(lines, line)
		}
	}
	f.api.Waiting("stack %s to converge: %s", f.d.GetStack(), cmp.Or(strings.Join(missing[:min(len(missing), maxNamed)], ", "), "the leader starts the services"))
	if f.screen != nil && len(lines) > 0 {
		f.frame = progress.ServicesFrame(lines)
		f.screen.Draw(f.frame)
	}
}

// endFrame leaves the frame on the screen, so that other lines can follow.
func (f *follower) endFrame() {
	if f.frame != nil {
		f.screen.Finish(f.frame)
		f.frame = nil
	}
}

// waitingChanges returns the services that wait for their change.
func (f *follower) waitingChanges() (names []string) {
	for _, step := range f.d.GetSteps() {
		if s := step.GetStatus(); s.GetState() <= modelv1.StepState_STEP_STATE_WAITING && verbs[s.GetAction()] != "" {
			names = append(names, step.GetName())
		}
	}
	if len(names) > maxNamed {
		return append(names[:maxNamed], fmt.Sprintf("and %d more", len(names)-maxNamed))
	}
	return names
}

// result returns the errors of the deployment so far. After --detach, the state of a service counts only if it has prevented a change.
func (f *follower) result(detaches bool) error {
	var errs []error
	hasFailedStep, leavesChanges := false, slices.ContainsFunc(f.d.GetSteps(), func(s *controlv1.StepView) bool {
		return s.GetStatus().GetState() == modelv1.StepState_STEP_STATE_SKIPPED && verbs[s.GetStatus().GetAction()] != ""
	})
	for _, step := range f.d.GetSteps() {
		err := errorOf(step)
		hasFailedStep = hasFailedStep || err != nil && iostreams.Code(err) != iostreams.ExitPartial
		if !detaches || !formatter.IsApplied(step.GetStatus()) || leavesChanges {
			errs = append(errs, err)
		}
	}
	for _, text := range f.d.GetUncheckedImages() {
		errs = append(errs, &iostreams.Error{Code: iostreams.ExitPartial, Err: errors.New(text)})
	}
	state := f.d.GetState()
	isStopped := state == modelv1.DeploymentState_DEPLOYMENT_STATE_CANCELLED || state == modelv1.DeploymentState_DEPLOYMENT_STATE_REPLACED
	if state == modelv1.DeploymentState_DEPLOYMENT_STATE_PARTIAL && errors.Join(errs...) == nil && !detaches {
		errs = append(errs, &iostreams.Error{Code: iostreams.ExitPartial, Err: errors.New(f.d.GetReason())})
	}
	if isStopped || state == modelv1.DeploymentState_DEPLOYMENT_STATE_FAILED && !hasFailedStep {
		err := fmt.Errorf("deployment %d of stack %s has not succeeded: %s", f.d.GetNumber(), f.d.GetStack(), f.d.GetReason())
		errs = append(errs, iostreams.WithHint(err, "ctl stack history "+f.d.GetStack()))
	}
	return converge.Join(errs...)
}

// errorOf returns the error of a step, or nil.
func errorOf(step *controlv1.StepView) error {
	s := step.GetStatus()
	err := &iostreams.Error{Code: iostreams.ExitError, Hint: s.GetHint(), Err: errors.New(s.GetMessage())}
	switch s.GetState() {
	case modelv1.StepState_STEP_STATE_FAILED:
		err.Err = fmt.Errorf("service %s: %w", step.GetName(), err.Err)
	case modelv1.StepState_STEP_STATE_PARTIAL:
		err.Code = iostreams.ExitPartial
	case modelv1.StepState_STEP_STATE_REFUSED:
	default:
		return nil
	}
	return err
}
