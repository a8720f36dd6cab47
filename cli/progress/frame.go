package progress

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/internal/convergence"
	"github.com/skep-project/skep/internal/natural"
	"github.com/skep-project/skep/internal/rollout"
	"github.com/skep-project/skep/internal/servicemode"
	"github.com/skep-project/skep/internal/servicestatus"
	"github.com/skep-project/skep/internal/taskstate"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	maxSlotLines  = 20 // maximum number of slots with their own lines
	maxErrorWidth = 75 // maximum width of a task's error
)

// A report is the judgment of a service, with the methods that format it.
type report struct{ *convergence.Report }

// A slotLine is what the progress shows of one slot.
type slotLine struct {
	name  string // "1/2" or a node's name
	state modelv1.TaskState
	// fault says why the slot is not done, and failure is the error of its last task that has failed.
	fault, failure string
	// pull is the progress of the image pull; empty if it is not known.
	pull string
	// step replaces the state for a held successor. handover also names the slot: "web.1: dev01 prepares its successor".
	step, handover string
	// volumeFault is the reason why the task waits on its node. It is not cut, because its cause and the next step come last.
	volumeFault string
}

// slotLines returns the lines of the slots that the goal waits for. Slots without a task keep their place, so that the other
// lines do not move.
func (r report) slotLines() (lines []slotLine) {
	for _, s := range r.Status.GetSlots() {
		if line, awaited := r.slotLine(s); awaited {
			lines = append(lines, line)
		}
	}
	isNumbered := !servicemode.HasNodeSlots(r.Service.GetSpec()) && r.Total <= maxSlotLines
	for number := 1; isNumbered && uint64(len(lines)) < r.Total; number++ {
		if name := strconv.Itoa(number); !slices.ContainsFunc(lines, func(l slotLine) bool { return l.name == name }) {
			lines = append(lines, slotLine{name: name})
		}
	}
	slices.SortStableFunc(lines, func(a, b slotLine) int { return natural.Compare(a.name, b.name) })
	if isNumbered {
		lines = lines[:r.Total]
		for i := range lines {
			lines[i].name = fmt.Sprintf("%d/%d", i+1, r.Total)
		}
	}
	return lines
}

// slotLine describes the task of s, or its successor if the goal waits for that. awaited is false for a slot that is no canary.
func (r report) slotLine(s *controlv1.SlotStatus) (line slotLine, awaited bool) {
	view, next, fault := r.task(s.GetTask()), r.task(s.GetSuccessor()), s.GetCause()
	isBehind := r.NeedsTarget && s.GetOutdated()
	if next != nil && (isBehind && next.GetTask().GetRevision() == r.Service.GetTarget() || !s.GetReady() && !isBehind) {
		view, fault = next, successorFault(next)
	} else if r.OnlyCanaries && isBehind {
		return line, false
	}
	task := view.GetTask()
	line = slotLine{name: s.GetName(), state: task.GetStatus().GetState(), pull: formatter.PullProgress(view.GetPull()), volumeFault: formatter.VolumeFault(task)}
	if r.IsDone(s) {
		return line, true
	}
	if f := s.GetFailure(); taskstate.Terminal(f.GetState()) {
		line.failure = f.GetError()
	}
	switch isNextAttempt := !taskstate.Terminal(line.state) && fault == line.failure; {
	case s.GetLeftOut() && s.GetRunning():
		line.step = "not updated until the node accepts a new task"
	case fault != "" && !isNextAttempt && line.volumeFault == "":
		line.fault = Cut(fault)
	case task.GetRole() == modelv1.TaskRole_TASK_ROLE_HELD:
		line.step = formatter.SuccessorStep(view)
		line.handover = r.Name() + "." + s.GetName() + ": " + line.step
	}
	return line, true
}

// successorFault returns the error or the reason that a successor reports, or "".
func successorFault(view *controlv1.TaskView) string {
	task := view.GetTask()
	switch status := task.GetStatus(); {
	case view.GetUnknownSince() != 0:
		return cmp.Or(task.GetReason(), "its node is lost")
	case status.GetReadiness().GetWithdrawn() && status.GetError() == "":
		return "withdrawn: " + status.GetReadiness().GetReason()
	case len(task.GetNode()) == 0:
		return task.GetReason()
	}
	return task.GetStatus().GetError()
}

// task returns the task with the id, or nil.
func (r report) task(id []byte) *controlv1.TaskView {
	for _, t := range r.State.GetTasks() {
		if bytes.Equal(t.GetTask().GetId(), id) {
			return t
		}
	}
	return nil
}

// Cut returns a text as one short line.
func Cut(text string) string {
	return formatter.Cut(strings.Join(strings.Fields(text), " "), maxErrorWidth)
}

// blocked returns why the minimum of available tasks keeps the update from going on, or "".
func (r report) blocked() string {
	if !r.Goal.Update {
		return ""
	}
	return r.Service.GetUpdate().GetBlocked()
}

// Frame formats the report as lines.
func (r report) Frame() []Line {
	if r.State == nil {
		return nil
	}
	lines, failure := r.head(), r.Failure()
	if r.IsJob() && (r.Goal.NoRun || r.Status.GetState() == servicestatus.Idle) {
		return lines
	}
	lines[0].Failing = failure != ""
	if blocked := r.blocked(); blocked != "" {
		lines = append(lines, Line{Text: "waiting: " + blocked})
	}
	if r.Total > maxSlotLines {
		if failure != "" {
			lines = append(lines, Line{Text: "last failure: " + Cut(failure)})
		}
		return lines
	}
	slots, width := r.slotLines(), 0
	for _, s := range slots {
		width = max(width, formatter.Width(s.name))
	}
	for _, s := range slots {
		lines = append(lines, s.format(width))
	}
	return lines
}

// head returns the lines above those of the slots.
func (r report) head() []Line {
	text := fmt.Sprintf("%d out of %d tasks%s", min(r.Done, r.Total), r.Total, r.surplusText())
	switch view := r.State.GetService(); {
	case r.IsJob() && r.Goal.NoRun:
		return []Line{{Text: "next run: " + formatter.NextRun(view)}}
	case r.IsJob() && r.Status.GetState() != servicestatus.Idle:
		return []Line{
			{Text: fmt.Sprintf("job progress: %d out of %d complete", r.Done, r.Total)},
			{Text: fmt.Sprintf("active tasks: %d out of %d tasks", r.Status.GetActive(), view.GetDesired())},
		}
	case r.Goal.Update && r.Service.GetUpdate().GetState() == modelv1.UpdateState_UPDATE_STATE_ROLLBACK_STARTED:
		text = "rolling back update: " + text
	}
	return []Line{{Text: "overall progress: " + text}}
}

// surplusText returns ", 3 more to stop" during a scale down, and otherwise "".
func (r report) surplusText() string {
	if r.Status.GetSurplus() == 0 {
		return ""
	}
	return fmt.Sprintf(", %d more to stop", r.Status.GetSurplus())
}

// stages lists the states on the way to running, in order.
var stages = []modelv1.TaskState{taskstate.Pending, taskstate.Assigned, taskstate.Accepted,
	taskstate.Preparing, taskstate.Ready, taskstate.Starting, taskstate.Running}

func (s slotLine) format(width int) Line {
	text := strings.Repeat(" ", width-formatter.Width(s.name)) + s.name + ": "
	if fault := cmp.Or(s.fault, s.volumeFault); fault != "" {
		return Line{Text: text + fault}
	}
	plain := "" // in a log, the reason of the last failure is worth more than the state of the next attempt
	if s.failure != "" {
		plain = text + Cut(s.failure)
	}
	if s.pull != "" || s.step != "" {
		text += cmp.Or(s.step, taskstate.Name(s.state))
		return Line{Text: strings.TrimRight(text+" "+s.pull, " "), Plain: cmp.Or(plain, text)} // each change would be a new line
	}
	stage, _ := slices.BinarySearch(stages, s.state)
	if s.state < taskstate.Pending {
		stage = -1
	}
	return Line{Text: fmt.Sprintf("%s%-9s ", text, taskstate.Name(s.state)), Bar: Bar(stage+1, len(stages)), Plain: plain}
}

// promotionText returns the next step for a service whose canaries have passed their monitoring, or "".
func (r report) promotionText() string {
	if !rollout.Of(r.Service).AwaitsPromotion {
		return ""
	}
	return "canaries wait for: ctl service promote " + r.Name()
}

// successLine returns the last line after the service has reached its goal everywhere.
func (r report) successLine() []Line {
	switch {
	case r.promotionText() != "":
		return []Line{{Text: "verify: The " + r.promotionText()}}
	case !r.IsJob(), !r.Goal.NoRun && r.Status.GetState() == servicestatus.Idle:
		return []Line{{Text: "verify: Service converged"}}
	case r.Goal.NoRun:
		return nil
	}
	return []Line{{Text: "job complete"}}
}

// Missing describes what is not finished yet, for the error of a timeout.
func (r report) Missing() string { return r.missing(true) }

// missing is Missing, with or without the progress of image pulls.
func (r report) missing(pulls bool) string {
	if r.State == nil {
		return "no status was received yet"
	}
	text, failure, slots := r.counts(), r.Failure(), r.slotLines()
	if blocked := r.blocked(); blocked != "" {
		text += "; " + blocked
	}
	for _, s := range slots {
		switch {
		case s.fault == "":
		case taskstate.Terminal(s.state) && failure != "": // the same words as when the next task waits
			return text + "; last failure: " + failure
		default:
			return text + "; " + s.name + ": " + s.fault
		}
	}
	for _, s := range slots {
		switch {
		case s.pull != "" && pulls:
			return text + "; " + cmp.Or(s.handover, s.name+": "+taskstate.Name(s.state)) + " " + s.pull
		case s.handover != "" && failure == "":
			return text + "; " + s.handover
		case s.volumeFault != "":
			return text + "; " + s.name + ": " + s.volumeFault
		}
	}
	switch {
	case r.Converged:
	case failure != "":
		return text + "; last failure: " + failure
	case r.Service.GetRefusal() != "":
		return text + "; " + r.Service.GetRefusal()
	}
	return text
}

// counts returns the beginning of the result of missing.
func (r report) counts() string {
	running := min(r.Status.GetRunning(), r.Total)
	text := fmt.Sprintf("%d of %d tasks run%s", running, r.Total, r.surplusText())
	switch {
	case r.IsJob():
		return fmt.Sprintf("%d of %d tasks have completed", r.Done, r.Total)
	case r.OnlyCanaries:
		return fmt.Sprintf("%d of %d canaries run", r.Done, r.Total)
	case r.Done < min(r.Status.GetReady(), r.Total):
		return text + fmt.Sprintf(", %d updated", r.Done)
	}
	return text
}
