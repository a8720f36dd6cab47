package progress

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/phrase"
	"github.com/skep-project/skep/internal/rollout"
	"github.com/skep-project/skep/internal/servicemode"
	"github.com/skep-project/skep/internal/taskstate"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	maxSlotLines  = 20 // maximum number of slots with their own lines
	maxErrorWidth = 75 // maximum width of a task's error
)

// A Goal is the state to wait for.
type Goal struct {
	// Update requires that the update has finished and that all tasks have the target
	// revision. Otherwise any revision counts.
	Update bool
	// Rollback reports that the user requested a rollback, so that its completion is a
	// success.
	Rollback bool
	// Moves reports that the update consists of moves of tasks, so that a failed move is a fault. For
	// other goals, its message is the result of an earlier command.
	Moves bool
	// NoRun reports that the runs of a job do not count, because its schedule starts them.
	NoRun bool
	// Version is the service version from which messages count.
	Version uint64
	// MountsFrom is the lowest version of the service that the command can have written, or 0. A fault of mounts that such a
	// version has introduced is a failure.
	MountsFrom uint64
	// Revision is the only target that counts as a success, or 0 for any.
	Revision uint64
	// LimitFaults says why the new clients of a port are not in effect, whatever the tasks do. Empty: there is no such reason.
	LimitFaults string
}

// A View collects the state of a service from the messages of a watch.
type View struct {
	goal    Goal
	service *controlv1.ServiceView
	tasks   map[string]*controlv1.TaskView
	// earlier contains the tasks that the first complete message had, with whether they had ended.
	earlier map[string]bool
	// parts contains the tasks of a message until its last part arrives.
	parts []*controlv1.TaskView
}

// NewView returns an empty view.
func NewView(goal Goal) *View { return &View{goal: goal, tasks: map[string]*controlv1.TaskView{}} }

// Apply adds one message.
func (v *View) Apply(m *controlv1.WatchServiceResponse) {
	if m.GetService() != nil {
		v.service = m.GetService()
	}
	if m.GetPart() {
		v.parts = append(v.parts, m.GetTasks()...)
		return
	}
	if m.GetComplete() {
		clear(v.tasks)
	}
	for _, t := range append(v.parts, m.GetTasks()...) {
		v.tasks[string(t.GetTask().GetId())] = t
	}
	v.parts = nil
	for _, id := range m.GetGone() {
		delete(v.tasks, string(id))
	}
	v.rememberEnded()
}

// A Report describes the progress of a service.
type Report struct {
	// Done is the number of running tasks and Total the number of desired ones.
	Done, Total uint64
	// surplus is the number of slots beyond Total, whose tasks the managers have not stopped yet.
	surplus uint64
	// outdated is the number of slots that are not done, but in which an earlier task still serves.
	outdated uint64
	// RollingBack reports that a rollback to the previous revision is in progress.
	RollingBack bool
	// Converged reports that all desired tasks run. The waiter then checks that they stay
	// up.
	Converged bool
	// Monitored reports that the managers have already monitored the tasks for failures.
	Monitored bool
	// Fault is the reason why the service will not converge without a change. Nil means
	// that it may.
	Fault error
	// Slots contains one entry for each slot.
	Slots []Slot
	// failure is the error of the newest task that failed in a slot that is not done, and failures
	// has that of each such slot.
	failure  string
	failures map[string]string
	// tasks contains the ids of the tasks that are done. The service is stable while they
	// stay the same.
	tasks string
	// promotion is the result of promotionText.
	promotion string
	// blocked says why the minimum of available tasks keeps the update from going on, or is empty.
	blocked string
	// onlyCanaries reports that the counts leave out the other slots.
	onlyCanaries bool
	// job is nil for a service that is no job.
	job *jobProgress
}

// A Slot is the state of one slot of a service, or of one node for a global service.
type Slot struct {
	Name  string // "1/2" or a node's name
	State modelv1.TaskState
	Error string
	// Pull is the progress of the image pull; empty if it is not known.
	Pull string
	// step replaces the state in the line of the slot. For a held successor, handover also names the slot: "web.1: dev01 prepares its successor".
	step, handover string
	// volumeFault is the reason why the task waits on its node. It is not cut, because its cause and the next step come last.
	volumeFault string
	// failure is the error of the last task that failed in the slot, while the slot is not done.
	failure string
	// done reports that the task runs, that it completed and the restart policy allows
	// no other, or that the update has left its node out. final reports that no other task follows in the slot.
	done, final bool
	// awaitsRegistry reports that the slot has further attempts only because its registry is unreachable.
	awaitsRegistry bool
	// withdrawn reports that the task has the revision of the goal, and keeps running although it fails its health check.
	withdrawn bool
}

// Report returns the current progress.
func (v *View) Report() Report {
	svc := v.service.GetService()
	if svc == nil || svc.GetMeta().GetVersion() < v.goal.Version {
		return Report{}
	}
	r := v.progress(svc)
	if f := v.service.GetMountFault(); r.Fault == nil && v.goal.MountsFrom != 0 && f.GetVersion() >= v.goal.MountsFrom {
		service := svc.GetSpec().GetName()
		r.Fault = iostreams.WithHint(fmt.Errorf("%s; the task keeps running", f.GetMessage()),
			`"ctl explain `+service+`" shows how to correct the mount, or to accept it`)
	}
	return r
}

// progress is Report for a service that has the version of the goal, without the fault of its mounts.
func (v *View) progress(svc *modelv1.Service) Report {
	if servicemode.IsJob(svc.GetSpec()) {
		return v.jobReport()
	}
	state := svc.GetUpdate().GetState()
	r := Report{RollingBack: v.goal.Update && state == modelv1.UpdateState_UPDATE_STATE_ROLLBACK_STARTED}
	r.promotion, r.onlyCanaries = promotionText(svc), v.canaries() > 0
	if v.goal.Update {
		r.blocked = svc.GetUpdate().GetBlocked()
	}
	v.slots(&r)
	r.Converged = r.Done >= r.Total && r.surplus == 0
	if rollout.Of(svc).InProgress {
		r.Fault = r.registryFailure()
	} else {
		r.Fault = r.finalFailure()
	}
	message := v.explainFailure(svc.GetUpdate().GetMessage())
	if r.Fault == nil && r.Done == 0 && !v.goal.Update { // an update is paused or rolled back instead
		r.Fault = v.missingImage(r.Total, func(t *modelv1.Task) bool { return t.GetRevision() == cmp.Or(svc.GetTarget(), svc.GetCurrent()) })
	}
	if !v.goal.Update {
		if rollout.Of(svc).Paused && !r.Converged && v.failedSince() {
			r.Fault = fmt.Errorf("tasks of the paused update fail: %s", phrase.UpdatePaused.Trim(message))
		}
		return r
	}
	switch state {
	case modelv1.UpdateState_UPDATE_STATE_UPDATING, modelv1.UpdateState_UPDATE_STATE_ROLLBACK_STARTED:
		r.Converged = r.Converged && rollout.Of(svc).AwaitsPromotion
		r.Monitored = r.Converged && !v.failedSince()
	case modelv1.UpdateState_UPDATE_STATE_COMPLETED:
		r.Monitored = !v.failedSince() // with --update-failure-action continue, an update completes although its tasks fail
		// A task does not run on its next node, see package orchestrate.
		if v.goal.Moves && phrase.IsMovesFailed(message) {
			r.Fault = errors.New(message)
		}
		r.Fault = cmp.Or(r.Fault, v.onlyWithdrawnLeft(r))
	case modelv1.UpdateState_UPDATE_STATE_PAUSED:
		r.Fault = fmt.Errorf("service update paused: %s", phrase.UpdatePaused.Trim(message))
	case modelv1.UpdateState_UPDATE_STATE_ROLLBACK_PAUSED:
		r.Fault = fmt.Errorf("service rollback paused: %s", phrase.RollbackPaused.Trim(message))
	case modelv1.UpdateState_UPDATE_STATE_ROLLBACK_COMPLETED:
		r.Monitored = true
		withdrawn := v.onlyWithdrawnLeft(r)
		if !v.goal.Rollback && (r.Converged || withdrawn != nil) {
			r.Fault = fmt.Errorf("service update rolled back: %s%s", phrase.UpdateRolledBack.Trim(message), v.rollbackCause())
		}
		r.Fault = cmp.Or(r.Fault, withdrawn)
	}
	if r.Fault = cmp.Or(r.Fault, v.overtaken(r)); r.Fault != nil && r.Done < r.Total {
		r.Fault = v.withOutage(r.Fault)
	}
	return r
}

// explainFailure returns the message of an update with the name of the task that failed in place of its id, and with
// the error of the task.
func (v *View) explainFailure(message string) string {
	for id, t := range v.tasks {
		if name := formatter.ID([]byte(id)); name != "" && strings.Contains(message, name) {
			message = strings.Replace(message, name, v.service.GetService().GetSpec().GetName()+"."+slotKey(t), 1)
			if reason := formatter.FailureText(t.GetTask().GetStatus()); reason != "" {
				message += ": " + strings.Join(strings.Fields(reason), " ")
			}
			return message
		}
	}
	return message
}

// rollbackCause returns the first error of the update that was rolled back, to follow the message of the completed rollback.
// That message names no task. The result is empty if no such error is known.
func (v *View) rollbackCause() string {
	var first *controlv1.TaskView
	for _, t := range v.tasks {
		task := t.GetTask()
		ofUpdate := task.GetCreatedIndex() > v.goal.Version && task.GetRevision() != v.service.GetService().GetTarget()
		failed := isFailure(task.GetStatus().GetState()) && task.GetStatus().GetError() != "" || task.GetStatus().GetReadiness().GetWithdrawn()
		if ofUpdate && failed && (first == nil || task.GetCreatedIndex() < first.GetTask().GetCreatedIndex()) {
			first = t
		}
	}
	if first == nil {
		return ""
	}
	reason := strings.Join(strings.Fields(formatter.FailureText(first.GetTask().GetStatus())), " ")
	return fmt.Sprintf("; task %s.%s had failed: %s", v.service.GetService().GetSpec().GetName(), slotKey(first), reason)
}

// failedSince reports whether a task that was created after the expected change has
// failed. A paused update does not replace a failing revision.
func (v *View) failedSince() bool {
	for _, t := range v.tasks {
		if t.GetTask().GetCreatedIndex() > v.goal.Version && isFailure(t.GetTask().GetStatus().GetState()) {
			return true
		}
	}
	return false
}

// slots sets the counts and slots of r.
func (v *View) slots(r *Report) {
	groups := v.currentTasks()
	maps.DeleteFunc(groups, v.spared)
	keys := slices.SortedFunc(maps.Keys(groups), formatter.CompareNatural)
	wanted, done, serving := len(groups), map[string]bool{}, v.servingSlots()
	for _, k := range keys {
		t := groups[k]
		s := v.slot(t.TaskView, t.final)
		s.Name = k
		done[k] = s.done
		if s.done {
			r.Done++
			r.tasks += string(t.GetTask().GetId())
		} else if serving[k] {
			r.outdated++
		}
		r.Slots = append(r.Slots, s)
	}
	r.Total = uint64(wanted)
	if mode := v.service.GetService().GetSpec().GetReplicated(); mode != nil {
		r.Total = min(mode.GetReplicas(), cmp.Or(v.canaries(), mode.GetReplicas()))
	} else {
		r.Total = max(r.Total, v.service.GetDesired())
	}
	revision := cmp.Or(v.service.GetService().GetTarget(), v.service.GetService().GetCurrent())
	v.addFailures(r, func(key string, x *modelv1.Task) bool { return !done[key] && x.GetRevision() == revision })
	v.number(r)
	r.surplus = max(uint64(wanted), r.Total) - r.Total
}

// servingSlots returns the slots with a task that serves.
func (v *View) servingSlots() map[string]bool {
	slots := map[string]bool{}
	for _, t := range v.tasks {
		if serves(t) {
			slots[slotKey(t)] = true
		}
	}
	return slots
}

// serves reports whether t is available and should run.
func serves(t *controlv1.TaskView) bool {
	return t.GetTask().GetDesired() <= taskstate.Running && taskstate.IsAvailable(t.GetTask().GetStatus()) && t.GetUnknownSince() == 0
}

// addFailures sets the errors of the newest tasks that failed, of those that count. The managers start the next task after
// the restart delay. Until it fails too, such an error is the only reason why the service has not converged.
func (v *View) addFailures(r *Report, counts func(slot string, t *modelv1.Task) bool) {
	var failed []*controlv1.TaskView
	for _, t := range v.tasks {
		if isFailure(t.GetTask().GetStatus().GetState()) && counts(slotKey(t), t.GetTask()) {
			failed = append(failed, t)
		}
	}
	slices.SortFunc(failed, compareAge)
	r.failures = make(map[string]string)
	for _, t := range failed {
		status := t.GetTask().GetStatus()
		r.failure = strings.Join(strings.Fields(cmp.Or(status.GetError(), taskstate.Name(status.GetState()))), " ")
		r.failures[slotKey(t)] = r.failure
	}
	for i := range r.Slots {
		r.Slots[i].failure = r.failures[r.Slots[i].Name]
	}
}

func isFailure(state modelv1.TaskState) bool {
	return state == taskstate.Failed || state == taskstate.Rejected
}

// number names the slots of a replicated service or job "1/3" and so on. It adds slots without a
// task in their place, so that the other lines do not move.
func (v *View) number(r *Report) {
	if servicemode.HasNodeSlots(v.service.GetService().GetSpec()) || r.Total > maxSlotLines {
		return
	}
	for number := 1; uint64(len(r.Slots)) < r.Total; number++ {
		if name := strconv.Itoa(number); !slices.ContainsFunc(r.Slots, func(s Slot) bool { return s.Name == name }) {
			r.Slots = append(r.Slots, Slot{Name: name, failure: r.failures[name]})
		}
	}
	slices.SortFunc(r.Slots, func(a, b Slot) int { return formatter.CompareNatural(a.Name, b.Name) })
	for i := range r.Slots {
		r.Slots[i].Name = strconv.Itoa(i+1) + "/" + strconv.FormatUint(r.Total, 10)
	}
}

// slotKey returns the number of a task's slot, or the name of its node if it has none.
func slotKey(t *controlv1.TaskView) string {
	if t.GetTask().GetSlot() == 0 {
		return cmp.Or(t.GetNodeName(), formatter.ShortID(t.GetTask().GetNode()))
	}
	return strconv.FormatUint(t.GetTask().GetSlot(), 10)
}

func (v *View) hasTargetRevision(t *modelv1.Task) bool {
	svc := v.service.GetService()
	return !v.goal.Update || t.GetRevision() == cmp.Or(svc.GetTarget(), svc.GetCurrent())
}

func (v *View) slot(t *controlv1.TaskView, final bool) Slot {
	task := t.GetTask()
	s := Slot{State: task.GetStatus().GetState(), Error: task.GetStatus().GetError(), Pull: formatter.PullProgress(t.GetPull())}
	if s.Error == "" && s.State <= taskstate.Pending {
		s.Error = task.GetReason()
	}
	if taskstate.IsWithdrawn(task.GetStatus()) {
		s.Error, s.withdrawn = "withdrawn: "+task.GetStatus().GetReadiness().GetReason(), v.hasTargetRevision(task)
	}
	if t.GetUnknownSince() != 0 {
		s.Error = cmp.Or(task.GetReason(), "its node is lost")
	}
	s.volumeFault = formatter.VolumeFault(task)
	if task.GetRole() == modelv1.TaskRole_TASK_ROLE_HELD && s.Error == "" {
		s.step = formatter.SuccessorStep(t)
		s.handover = v.service.GetService().GetSpec().GetName() + "." + slotKey(t) + ": " + s.step
	}
	s.awaitsRegistry = v.hasTargetRevision(task) && awaitsRegistry(task, v.service.GetService().GetSpec().GetRestart())
	s.final = v.hasTargetRevision(task) && final
	s.done = taskstate.IsAvailable(task.GetStatus()) && t.GetUnknownSince() == 0 && v.hasTargetRevision(task) || s.final && s.State == taskstate.Complete
	if s.Error == "" && s.State == taskstate.Complete && !s.done {
		s.Error = "its program has ended"
	}
	if v.isLeftOut(task) {
		s.done, s.step = true, "not updated until the node accepts a new task"
	}
	return s
}

// isLeftOut reports whether the update of a global service has ended without the node of t, for example because it is paused or full.
func (v *View) isLeftOut(t *modelv1.Task) bool {
	svc := v.service.GetService()
	state := svc.GetUpdate().GetState()
	ended := state == modelv1.UpdateState_UPDATE_STATE_COMPLETED || state == modelv1.UpdateState_UPDATE_STATE_ROLLBACK_COMPLETED
	return ended && svc.GetSpec().GetGlobal() != nil && !v.hasTargetRevision(t)
}

// stages lists the states on the way to running, in order.
var stages = []modelv1.TaskState{taskstate.Pending, taskstate.Assigned, taskstate.Accepted,
	taskstate.Preparing, taskstate.Ready, taskstate.Starting, taskstate.Running}

// Frame formats the report as lines.
func (r Report) Frame() []Line {
	head, done := "overall progress: ", min(r.Done, r.Total)
	lines := []Line{{Text: fmt.Sprintf("%s%d out of %d tasks", head, done, r.Total)}}
	switch {
	case r.job != nil:
		lines = r.job.head(r)
	case r.Total == 0 && r.surplus == 0 && !r.Converged:
		return []Line{{Text: head + "waiting for new tasks"}}
	case r.RollingBack:
		lines[0].Text = fmt.Sprintf("%srolling back update: %d out of %d tasks", head, done, r.Total)
	}
	lines[0].Text += r.surplusText()
	r.Slots = r.Slots[:uint64(len(r.Slots))-r.surplus]
	lines[0].Failing = r.failure != ""
	if r.blocked != "" {
		lines = append(lines, Line{Text: "waiting: " + r.blocked})
	}
	if r.Total > maxSlotLines || len(r.Slots) > maxSlotLines {
		if r.failure != "" {
			lines = append(lines, Line{Text: "last failure: " + formatter.Cut(r.failure, maxErrorWidth)})
		}
		return lines
	}
	width := 0
	for _, s := range r.Slots {
		width = max(width, formatter.Width(s.Name))
	}
	for _, s := range r.Slots {
		lines = append(lines, s.line(width))
	}
	return lines
}

// surplusText returns ", 3 more to stop" during a scale down, and otherwise "".
func (r Report) surplusText() string {
	if r.surplus == 0 {
		return ""
	}
	return fmt.Sprintf(", %d more to stop", r.surplus)
}

func (s Slot) line(width int) Line {
	text := strings.Repeat(" ", width-formatter.Width(s.Name)) + s.Name + ": "
	if s.Error != "" && !s.done {
		return Line{Text: text + formatter.Cut(strings.Join(strings.Fields(s.Error), " "), maxErrorWidth)}
	}
	if s.volumeFault != "" {
		return Line{Text: text + s.volumeFault}
	}
	plain := "" // in a log, the reason of the last failure is worth more than the state of the next attempt
	if s.failure != "" && !s.done {
		plain = text + formatter.Cut(s.failure, maxErrorWidth)
	}
	if s.Pull != "" || s.step != "" {
		text += cmp.Or(s.step, taskstate.Name(s.State))
		return Line{Text: strings.TrimRight(text+" "+s.Pull, " "), Plain: cmp.Or(plain, text)} // each change would be a new line
	}
	stage, _ := slices.BinarySearch(stages, s.State)
	if s.State < taskstate.Pending {
		stage = -1
	}
	return Line{Text: fmt.Sprintf("%s%-9s ", text, taskstate.Name(s.State)), Bar: Bar(stage+1, len(stages)), Plain: plain}
}

// Missing describes what is not finished yet, for the error of a timeout.
func (r Report) Missing() string { return r.missing(true) }

// missing is Missing, with or without the progress of image pulls.
func (r Report) missing(pulls bool) string {
	if r.Total == 0 && len(r.Slots) == 0 && !r.Converged {
		return "no status was received yet"
	}
	text := fmt.Sprintf("%d of %d tasks run", min(r.Done+r.outdated, r.Total), r.Total) + r.surplusText()
	if r.outdated > 0 {
		text += fmt.Sprintf(", %d updated", r.Done)
	}
	if r.onlyCanaries {
		text = fmt.Sprintf("%d of %d canaries run", r.Done, r.Total)
	}
	if r.job != nil {
		text = fmt.Sprintf("%d of %d tasks have completed", r.Done, r.Total)
	}
	if r.blocked != "" {
		text += "; " + r.blocked
	}
	for _, s := range r.Slots {
		switch {
		case s.Error == "" || s.done:
		case isFailure(s.State) && r.failure != "": // the same words as when the next task waits
			return text + "; last failure: " + r.failure
		default:
			return text + "; " + s.Name + ": " + formatter.Cut(strings.Join(strings.Fields(s.Error), " "), maxErrorWidth)
		}
	}
	for _, s := range r.Slots {
		switch {
		case s.Pull != "" && pulls:
			return text + "; " + cmp.Or(s.handover, s.Name+": "+taskstate.Name(s.State)) + " " + s.Pull
		case s.handover != "" && r.failure == "":
			return text + "; " + s.handover
		case s.volumeFault != "":
			return text + "; " + s.Name + ": " + s.volumeFault
		}
	}
	if r.failure != "" && !r.Converged {
		return text + "; last failure: " + r.failure
	}
	return text
}
