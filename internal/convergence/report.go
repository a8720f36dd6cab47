// Package convergence judges whether a service has reached the goal of a change, for ctl and for the leader. Create a [Tracker]
// for each service, pass each status to Observe, call Settle, and read the Outcome.
//
// Package servicestatus judges the tasks. The callers watch the status, wait, and show the progress.
//
// Invariant: the package does not read a clock or do I/O. The same statuses at the same times give the same outcome.
package convergence

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/skep-project/skep/internal/containerspec"
	"github.com/skep-project/skep/internal/phrase"
	"github.com/skep-project/skep/internal/rollout"
	"github.com/skep-project/skep/internal/servicemode"
	"github.com/skep-project/skep/internal/servicestatus"
	"github.com/skep-project/skep/internal/taskstate"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A Goal is the state to wait for.
type Goal struct {
	// Update requires that the update has finished. Otherwise any revision counts while an update is in progress or paused.
	Update bool
	// Scale reports that only the number of tasks counts, and never their revision.
	Scale bool
	// Shrinks reports that the command has only removed replicas. The time that the other tasks have run then counts as monitored.
	Shrinks bool
	// Rollback reports that the user requested a rollback, so that its completion is a
	// success.
	Rollback bool
	// EarlierRollback is the start of a rollback that had completed before the command, or 0. It is no failure of the command.
	EarlierRollback int64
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

// A Report compares the status of a service with a goal.
type Report struct {
	// Done is the number of slots that have reached the goal, and Total the number of those that should.
	Done, Total uint64
	// Converged reports that each slot has reached the goal or is left out. A Tracker then checks that it stays so.
	Converged bool
	// Monitored reports that the managers have already monitored the tasks for failures.
	Monitored bool
	// Fault is the reason why the service will not converge without a change. Nil means that it may.
	Fault error

	// Goal and State are what the report compares. They are zero until the status has the version of the goal.
	Goal  Goal
	State *controlv1.WatchServiceStatusResponse
	// Service and Status are parts of State.
	Service *modelv1.Service
	Status  *controlv1.ServiceStatus
	// NeedsTarget reports that only tasks of the target revision count, and OnlyCanaries that the counts leave out the other slots.
	NeedsTarget, OnlyCanaries bool
}

// NewReport compares a state, which may be nil, with a goal. The failures of tasks up to the index seen are older than the command,
// and their cause may be gone.
func NewReport(goal Goal, state *controlv1.WatchServiceStatusResponse, seen uint64) Report {
	view := state.GetService()
	if view == nil || view.GetStatus().GetVersion() < goal.Version {
		return Report{}
	}
	r := Report{Goal: goal, State: state, Service: view.GetService(), Status: view.GetStatus()}
	if r.IsJob() {
		r.compareRun()
	} else {
		r.compareTasks()
	}
	isOld := func(s *controlv1.SlotStatus) bool {
		return s.GetFailure() != nil && s.GetFailure().GetCreatedIndex() <= seen
	}
	endsByItself := goal.Update && !r.IsJob() // the update is paused or rolled back
	if r.Fault == nil && !r.Converged && !endsByItself && r.Status.GetReason() == servicestatus.MissingImage && !slices.ContainsFunc(r.Status.GetSlots(), isOld) {
		r.Fault = &ImageError{r.Status.GetCause()}
	}
	if f := view.GetMountFault(); r.Fault == nil && goal.MountsFrom != 0 && f.GetVersion() >= goal.MountsFrom {
		service := r.Name()
		r.Fault = withHint(fmt.Errorf("%s; the task keeps running", f.GetMessage()),
			`"ctl explain `+service+`" shows how to correct the mount, or to accept it`)
	}
	return r
}

// Name returns the name that the service has in the status.
func (r *Report) Name() string { return r.Service.GetSpec().GetName() }

// IsJob reports whether the service is a job, so that Done counts completed tasks.
func (r *Report) IsJob() bool { return servicemode.IsJob(r.Service.GetSpec()) }

// compareRun judges the last run of a job. The run also counts if an earlier command started it: a command that is repeated after
// a failure must not report success.
func (r *Report) compareRun() {
	r.Done, r.Total = r.Status.GetCompleted(), r.Status.GetDesired()
	hasCompleted := servicemode.LastRun(r.Service).GetState() == modelv1.JobRunState_JOB_RUN_STATE_COMPLETED
	switch state := r.Status.GetState(); {
	case r.Goal.NoRun, state == servicestatus.Idle, hasCompleted && state != servicestatus.Progressing:
		r.Converged, r.Monitored = true, true
	case r.Status.GetReason() == servicestatus.RunFailed:
		r.Fault = &RunError{r.Status.GetCause()}
	case state == servicestatus.Failed:
		r.Fault = errors.New(r.Status.GetCause())
	}
}

// compareTasks judges a service that is no job.
func (r *Report) compareTasks() {
	s, update := r.Status, rollout.Of(r.Service)
	r.NeedsTarget = r.Goal.Update || !r.Goal.Scale && !update.InProgress && !update.Paused
	if r.Done, r.Total = s.GetReady(), s.GetDesired(); r.NeedsTarget {
		r.Done = s.GetUpdated()
	}
	if r.OnlyCanaries = r.Goal.Update && update.InProgress && update.Canaries > 0; r.OnlyCanaries {
		r.Total = min(r.Total, update.Canaries)
	}
	r.Converged = r.Done+r.LeftOut() >= r.Total && s.GetSurplus() == 0
	r.Monitored = s.GetState() == servicestatus.Completed
	switch {
	case s.GetReason() == servicestatus.UpdatePaused && r.Goal.Update:
		r.Fault = errors.New("service " + s.GetCause())
	case s.GetReason() == servicestatus.UpdatePaused:
		if !r.Converged && r.failedSince() {
			r.Fault = fmt.Errorf("tasks of the paused update fail: %s", phrase.UpdatePaused.Trim(s.GetCause()))
		}
	case s.GetReason() == servicestatus.OnlyLoopback:
		if r.Converged && s.GetState() == servicestatus.Failed {
			r.Fault = withHint(errors.New(s.GetCause()), r.loopbackHint())
		}
	case s.GetReason() == servicestatus.ProgramEnded:
		r.Fault = withHint(errors.New(s.GetCause()), "ctl service logs --tail 20 "+r.Name())
	case s.GetState() == servicestatus.Failed:
		r.Fault = errors.New(s.GetCause())
	}
	if r.Goal.Update {
		r.compareUpdate()
	}
}

// loopbackHint returns the ways out for a service whose published port answers only on loopback.
func (r *Report) loopbackHint() string {
	template := r.State.GetService().GetTemplate()
	flags := containerspec.AllowLoopbackFlags(template, containerspec.WatchedPorts(r.Service.GetSpec().GetPorts(), template))
	return "let the program listen on all addresses; if clients do not need the port, stop publishing it, or run: ctl service update " + flags + " " + r.Name()
}

// compareUpdate adds the state of the update.
func (r *Report) compareUpdate() {
	message := r.Service.GetUpdate().GetMessage()
	switch state := r.Service.GetUpdate().GetState(); state {
	case modelv1.UpdateState_UPDATE_STATE_UPDATING, modelv1.UpdateState_UPDATE_STATE_ROLLBACK_STARTED:
		awaitsPromotion := rollout.Of(r.Service).AwaitsPromotion
		// An update does not end while a replica waits for its node, or before it has changed one node of a global service.
		cannotEnd := r.LeftOut() > 0 && (r.Service.GetSpec().GetGlobal() == nil || r.Done == 0)
		isWanted := r.Goal.Rollback || state == modelv1.UpdateState_UPDATE_STATE_UPDATING
		r.Converged = r.Converged && (awaitsPromotion || isWanted && (cannotEnd || r.Monitored))
		r.Monitored = r.Monitored || awaitsPromotion && !r.failedSince()
		if r.Fault == nil && r.Done+r.LeftOut() >= r.Total && cannotEnd && !isWanted {
			r.Fault = r.rolledBack()
		}
	case modelv1.UpdateState_UPDATE_STATE_COMPLETED:
		// With --update-failure-action continue, an update completes although its tasks fail.
		r.Monitored = r.Monitored || !r.failedSince() && r.Service.GetCurrent() == r.Service.GetTarget()
		// A task does not run on its next node, see package orchestrate.
		if r.Goal.Moves && phrase.IsMovesFailed(message) {
			r.Fault = errors.New(message)
		}
		r.Fault = cmp.Or(r.Fault, r.onlyWithdrawnLeft())
	case modelv1.UpdateState_UPDATE_STATE_ROLLBACK_COMPLETED:
		r.Monitored = true
		withdrawn := r.onlyWithdrawnLeft()
		isExpected := r.Goal.Rollback || r.Goal.EarlierRollback != 0 && r.Service.GetUpdate().GetStartedAt() == r.Goal.EarlierRollback
		if !isExpected && (r.Converged || withdrawn != nil) {
			r.Fault = r.rolledBack()
		}
		r.Fault = cmp.Or(r.Fault, withdrawn)
	}
	if want, got := r.Goal.Revision, r.Service.GetTarget(); r.Fault == nil && r.Converged && want != 0 && got != want {
		r.Fault = fmt.Errorf("another update or a rollback has replaced revision %d with %d", want, got)
	}
	if r.Fault != nil && r.Done < r.Total {
		r.Fault = r.withOutage(r.Fault)
	}
}

// LeftOut returns the number of slots that cannot reach the goal for now. The managers choose canaries among the others.
func (r *Report) LeftOut() uint64 {
	if r.OnlyCanaries || r.IsJob() && r.Goal.NoRun {
		return 0
	}
	return r.Status.GetLeftOut()
}

// failedSince reports whether a task that was created after the expected change has failed.
func (r *Report) failedSince() bool {
	return r.Status.GetLastFailure().GetCreatedIndex() > r.Goal.Version
}

func (r *Report) rolledBack() error {
	text := phrase.UpdateRolledBack.Trim(r.Service.GetUpdate().GetMessage())
	if f := r.Status.GetUpdateFailure(); f.GetCreatedIndex() > r.Goal.Version {
		text += fmt.Sprintf("; task %s.%s had failed: %s", r.Name(), f.GetSlot(), f.GetError())
	}
	return errors.New("service update rolled back: " + text)
}

// onlyWithdrawnLeft returns an error if the service lacks only slots whose task is withdrawn. After the end of an update, the
// managers do nothing more for such a slot.
func (r *Report) onlyWithdrawnLeft() error {
	s := r.Status
	first := slices.IndexFunc(s.GetSlots(), (*controlv1.SlotStatus).GetWithdrawn)
	awaitsUpdate := slices.ContainsFunc(s.GetSlots(), func(s *controlv1.SlotStatus) bool { return s.GetWithdrawn() && s.GetOutdated() })
	if first < 0 || awaitsUpdate || s.GetSurplus() > 0 || r.Done+r.LeftOut()+s.GetWithdrawn() < r.Total {
		return nil
	}
	service, slot := r.Name(), s.GetSlots()[first]
	return fmt.Errorf("only %d of %d tasks are available; task %s.%s: %s; the task keeps running, see: ctl explain %[3]s",
		r.Done, r.Total, service, slot.GetName(), slot.GetCause())
}

// withOutage returns fault as a DownError, unless a task serves or a slot returns to its former revision.
func (r *Report) withOutage(fault error) error {
	paused := r.Service.GetUpdate().GetState() == modelv1.UpdateState_UPDATE_STATE_PAUSED
	returns := func(s *controlv1.SlotStatus) bool {
		return s.GetOutdated() && s.GetPhase() == servicestatus.SlotStarting
	}
	if !r.Status.GetDown() || paused && slices.ContainsFunc(r.Status.GetSlots(), returns) {
		return fault
	}
	return &DownError{CanRollBack: paused, service: r.Name(), problem: servicestatus.Outage(r.Status), cause: fault}
}

// result returns the error of a service that has converged and is stable: nil if it has reached the goal everywhere. An error for a
// part of the service satisfies isPartial.
func (r *Report) result() error {
	switch s := r.Status; {
	case s.GetDown():
		service, cause := r.Name(), s.GetCause()
		if s.GetLeftOut() > 0 && r.Service.GetRefusal() == "" {
			cause = servicestatus.DescribeLeftOut(s)
		}
		return withHint(fmt.Errorf("none of its tasks runs: %s", cause), "ctl explain "+service)
	case r.LeftOut() > 0:
		return leftOutError(r.State.GetService())
	case r.Goal.LimitFaults != "":
		return partialError(r.Name(), "is updated, but "+phrase.LimitDoesNotWork.With(r.Goal.LimitFaults))
	}
	return nil
}

// leftOutError returns the error for a service that has left slots out.
func leftOutError(v *controlv1.ServiceView) error {
	s, service := v.GetStatus(), v.GetService().GetSpec().GetName()
	if servicemode.IsJob(v.GetService().GetSpec()) {
		err := fmt.Errorf("the last run of job %s lacks %d of %d tasks: %s", service, s.GetLeftOut(), s.GetDesired(), servicestatus.DescribeLeftOut(s))
		return &hintedError{isPartial: true, hint: `"ctl service update --force ` + service + `" starts another run`, error: err}
	}
	return partialError(service,
		fmt.Sprintf("lacks %d of %d tasks in its present version: %s", s.GetLeftOut(), s.GetDesired(), servicestatus.DescribeLeftOut(s)))
}

func partialError(service, problem string) error {
	return &hintedError{isPartial: true, hint: "ctl explain " + service, error: fmt.Errorf("service %s %s", service, problem)}
}

// warning returns what the operator should know about a service that has reached its goal, or "".
func (r *Report) warning() string {
	switch {
	case r.Status.GetReason() == servicestatus.OnlyLoopback:
		return "service " + r.Name() + ": " + r.Status.GetCause()
	case r.Status.GetState() == servicestatus.Completed && !r.IsJob():
		return "all tasks of service " + r.Name() + " have completed; for a program that is meant to end, use the mode replicated-job"
	}
	return ""
}

const (
	// defaultMonitor is how long new tasks are monitored if the service does not set it.
	defaultMonitor = 5 * time.Second
	// planTime is the time in which the leader plans a changed service. Until then, a refusal can be that of the previous version.
	planTime = time.Second
)

// Monitor returns how long the service must stay converged.
func (r *Report) Monitor() time.Duration {
	c, monitor := r.Service.GetSpec().GetUpdate(), defaultMonitor
	if r.Goal.Rollback {
		c = r.Service.GetSpec().GetRollback()
	}
	if c != nil {
		monitor = time.Duration(c.GetMonitor())
	}
	if r.Service.GetRefusal() != "" {
		return max(monitor, planTime)
	}
	return monitor
}

// IsDone reports whether a slot has reached the goal.
func (r *Report) IsDone(s *controlv1.SlotStatus) bool {
	if r.IsJob() {
		return s.GetPhase() == servicestatus.SlotCompleted
	}
	return s.GetReady() && (!r.NeedsTarget || !s.GetOutdated())
}

// Failure returns the error of the newest task that has failed in a slot that is not done, or "". The managers start the next task
// after the restart delay. Until it fails too, this error is the only reason why the service has not converged.
func (r *Report) Failure() string {
	var newest *controlv1.TaskFailure
	for _, s := range r.Status.GetSlots() {
		if f := s.GetFailure(); !r.IsDone(s) && taskstate.Terminal(f.GetState()) && f.GetCreatedIndex() >= newest.GetCreatedIndex() {
			newest = f
		}
	}
	return newest.GetError()
}
