package view

import (
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/ui/state"
	"github.com/skep-project/skep/cli/ui/summary"
	"github.com/skep-project/skep/internal/featurelevel"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A History is the leader's answer about the deployments of a stack. The zero value means that it has not answered yet.
type History struct {
	// Deployments has the oldest first. On the page of one deployment it has only that one, with its changed settings.
	Deployments []*controlv1.DeploymentView
	IsRead      bool
	Err         error
}

// missing returns why a history is not read, or "".
func (h History) missing(s *state.Swarm) string {
	switch {
	case h.IsRead:
		return ""
	case errdefs.IsNotImplemented(h.Err):
		return "A manager with version " + featurelevel.FloorVersion + " does not have the history of deployments."
	case h.Err != nil:
		return "The history cannot be read: " + cut(h.Err.Error(), maxOutputLine)
	case s.Contact != state.Live:
		return "The history cannot be read without a leader."
	}
	return "The leader has not answered yet."
}

const (
	// maxDeploymentNotes limits the deployments above a list of services. The others are counted.
	maxDeploymentNotes = 8
	// maxRowChanges limits the objects in a row of a history, and maxRowMessage the characters of its message. The page of the
	// deployment has all.
	maxRowChanges = 6
	maxRowMessage = 120
	// maxStepLines limits the changed settings of one object on that page. The others are counted.
	maxStepLines = 40
)

// deploymentNotes lists the deployments that are running or have stopped.
type deploymentNotes struct {
	Rows []deploymentNote
	More string
}

type deploymentNote struct {
	Icon  icon
	Stack link
	Text  string
}

func newDeploymentNotes(s *state.Swarm) (notes deploymentNotes) {
	all := summary.NotableDeployments(s)
	for _, d := range atMost(all, maxDeploymentNotes) {
		notes.Rows = append(notes.Rows, deploymentNote{deploymentIcon(d), link{Text: d.GetStack(), Path: stackPath(d.GetStack())}, summary.Deployment(s, d)})
	}
	notes.More = notShown(len(all)-maxDeploymentNotes, "deployment")
	return notes
}

// deploymentSuffix continues the note of a stack in a list, or returns "".
func deploymentSuffix(stack *state.Stack) string {
	if !summary.IsNotable(stack.Deployment) {
		return ""
	}
	return ", deployment " + formatter.DeploymentState(stack.Deployment)
}

func deploymentIcon(d *controlv1.DeploymentView) icon {
	switch d.GetState() {
	case modelv1.DeploymentState_DEPLOYMENT_STATE_RUNNING:
		return iconMove
	case modelv1.DeploymentState_DEPLOYMENT_STATE_SUCCEEDED:
		return iconOK
	case modelv1.DeploymentState_DEPLOYMENT_STATE_FAILED:
		return iconBad
	case modelv1.DeploymentState_DEPLOYMENT_STATE_AWAITS_PROMOTION:
		return iconWait
	case modelv1.DeploymentState_DEPLOYMENT_STATE_REPLACED:
		return iconOff
	}
	return iconWarn
}

type historyTable struct {
	Rows []historyRow
	Note string
}

type historyRow struct {
	Number                                       uint64
	Icon                                         icon
	Path, Started, User, State, Message, Changes string
}

func newHistoryTable(r Request, stack *state.Stack) historyTable {
	h := r.Details.History
	table := historyTable{Note: h.missing(r.Swarm)}
	if h.IsRead && len(h.Deployments) == 0 {
		table.Note = "The stack has no history. The next ctl stack deploy begins it."
	}
	for _, d := range slices.Backward(h.Deployments) {
		message := cut(d.GetMessage(), maxRowMessage)
		if d.GetRollbackTo() != 0 {
			message = strings.TrimSuffix(fmt.Sprintf("rollback to %d: %s", d.GetRollbackTo(), message), ": ")
		}
		table.Rows = append(table.Rows, historyRow{
			Number: d.GetNumber(), Icon: deploymentIcon(d), Path: fmt.Sprintf("%s/%d", stackPath(stack.Name), d.GetNumber()),
			Started: time.Unix(0, d.GetStartedAt()).UTC().Format("2 Jan 15:04"), User: d.GetUser(), State: formatter.DeploymentState(d),
			Message: message, Changes: strings.Join(shortened(formatter.DeploymentChanges(d), maxRowChanges, andMore), " "),
		})
	}
	return table
}

type deploymentPage struct {
	Facts         []setting
	Steps         []stepItem
	More          *link
	Note, Command string
}

// A stepItem is an object that a deployment changes, or that has not converged.
type stepItem struct {
	Title, State, Lines string
}

// Deployment is the page of one deployment of a stack. Only the leader knows whether that exists, so the page always has the same parts.
func Deployment(r Request) *Page {
	if r.Number == 0 {
		return NotFound(r, "such deployment")
	}
	history, title := r.Details.History, fmt.Sprintf("Deployment %d of %s", r.Number, r.Ref)
	h := head{Path: []link{{Text: "Services", Path: "/"}, {Text: r.Ref, Path: stackPath(url.PathEscape(r.Ref))}}, First: title, Second: history.missing(r.Swarm)}
	if len(history.Deployments) == 0 {
		return r.page("deployment", "/", title, h, deploymentPage{})
	}
	d := history.Deployments[0]
	h.Icon, h.Second = deploymentIcon(d), cut(d.GetReason(), maxOutputLine)
	body := deploymentPage{Facts: deploymentFacts(d), Command: r.command(summary.DeploymentCommand(d))}
	steps, next := paged(r, state.Where(d.GetSteps(), func(step *controlv1.StepView) bool {
		return step.GetStatus().GetAction() != modelv1.StepAction_STEP_ACTION_UNSPECIFIED || step.GetStatus().GetMessage() != ""
	}))
	for _, step := range steps {
		body.Steps = append(body.Steps, newStepItem(step))
	}
	if body.More = next; len(steps) == 0 {
		body.Note = "No object has changed."
	}
	return r.page("deployment", "/", title, h, body)
}

func deploymentFacts(d *controlv1.DeploymentView) (facts []setting) {
	add := func(name, text string) {
		if text != "" {
			facts = append(facts, setting{Name: name, Text: text})
		}
	}
	add("State", formatter.DeploymentState(d))
	if d.GetRollbackTo() != 0 {
		add("Rollback", fmt.Sprintf("to deployment %d", d.GetRollbackTo()))
	}
	add("User", d.GetUser())
	add("Message", d.GetMessage())
	add("Started", time.Unix(0, d.GetStartedAt()).UTC().Format(time.DateTime))
	if d.GetEndedAt() != 0 {
		add("Ended", time.Unix(0, d.GetEndedAt()).UTC().Format(time.DateTime))
	}
	return facts
}

func newStepItem(step *controlv1.StepView) stepItem {
	status := step.GetStatus()
	it, lines := stepItem{Title: step.GetKind() + " " + step.GetName(), State: formatter.StepState(status)}, []string(nil)
	if changes := formatter.StepChanges(step, nil); len(changes) > 0 {
		it.Title = changes[0]
		lines = shortened(summary.Names(changes[1:], strings.TrimSpace), maxStepLines, andMore)
	}
	if status.GetState() <= modelv1.StepState_STEP_STATE_WAITING {
		it.State = "not started" // "waiting" would be wrong after the end of the deployment
	}
	if status.GetAction() == modelv1.StepAction_STEP_ACTION_CREATE && step.GetImage() != "" {
		lines = append(lines, "+ image: "+step.GetImage())
	}
	if status.GetMessage() != "" {
		lines = append(lines, "! "+cut(status.GetMessage(), maxOutputLine))
	}
	it.Lines = strings.Join(lines, "\n")
	return it
}
