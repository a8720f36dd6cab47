package progress

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/containerspec"
	"github.com/skep-project/skep/internal/phrase"
	"github.com/skep-project/skep/internal/rollout"
	"github.com/skep-project/skep/internal/servicemode"
	"github.com/skep-project/skep/internal/servicestatus"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A Goal is the state to wait for.
type Goal struct {
	// Update requires that the update has finished. Otherwise any revision counts while an update is in progress or paused.
	Update bool
	// Scale reports that only the number of tasks counts, and never their revision.
	Scale bool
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
	// Converged reports that each slot has reached the goal or is left out. The waiter then checks that it stays so.
	Converged bool
	// Monitored reports that the managers have already monitored the tasks for failures.
	Monitored bool
	// Fault is the reason why the service will not converge without a change. Nil means that it may.
	Fault error

	goal Goal
	// state is nil until the status has the version of the goal.
	state   *controlv1.WatchServiceStatusResponse
	service *modelv1.Service
	status  *controlv1.ServiceStatus
	// needsTarget reports that only tasks of the target revision count, and onlyCanaries that the counts leave out the other slots.
	needsTarget, onlyCanaries bool
}

// A DownError is the fault of an update or rollback that has left its service without an available task.
type DownError struct {
	// CanRollBack is true if an update is paused, so that a rollback returns to the revision before it.
	CanRollBack bool

	service string
	// problem says how the service is down.
	problem string
	cause   error
}

// Error returns the cause, followed by the outage.
func (e *DownError) Error() string {
	return e.cause.Error() + "; service " + e.service + " " + e.problem
}

// Unwrap returns the cause.
func (e *DownError) Unwrap() error { return e.cause }

// An ImageError reports that the registry does not have the image of a service, and neither have the nodes.
type ImageError struct{ reason string }

func (e *ImageError) Error() string { return e.reason }

// A RunError reports that the last run of a job did not complete. Only another run can succeed.
type RunError struct{ reason string }

func (e *RunError) Error() string { return e.reason }

// NewReport compares a state, which may be nil, with a goal. The failures of tasks up to the index seen are older than the command,
// and their cause may be gone.
func NewReport(goal Goal, state *controlv1.WatchServiceStatusResponse, seen uint64) Report {
	view := state.GetService()
	if view == nil || view.GetStatus().GetVersion() < goal.Version {
		return Report{}
	}
	r := Report{goal: goal, state: state, service: view.GetService(), status: view.GetStatus()}
	if r.isJob() {
		r.compareRun()
	} else {
		r.compareTasks()
	}
	isOld := func(s *controlv1.SlotStatus) bool {
		return s.GetFailure() != nil && s.GetFailure().GetCreatedIndex() <= seen
	}
	endsByItself := goal.Update && !r.isJob() // the update is paused or rolled back
	if r.Fault == nil && !r.Converged && !endsByItself && r.status.GetReason() == servicestatus.MissingImage && !slices.ContainsFunc(r.status.GetSlots(), isOld) {
		r.Fault = &ImageError{r.status.GetCause()}
	}
	if f := view.GetMountFault(); r.Fault == nil && goal.MountsFrom != 0 && f.GetVersion() >= goal.MountsFrom {
		service := r.name()
		r.Fault = iostreams.WithHint(fmt.Errorf("%s; the task keeps running", f.GetMessage()),
			`"ctl explain `+service+`" shows how to correct the mount, or to accept it`)
	}
	return r
}

func (r *Report) name() string { return r.service.GetSpec().GetName() }
func (r *Report) isJob() bool  { return servicemode.IsJob(r.service.GetSpec()) }

// compareRun judges the last run of a job. The run also counts if an earlier command started it: a command that is repeated after
// a failure must not report success.
func (r *Report) compareRun() {
	r.Done, r.Total = r.status.GetCompleted(), r.status.GetDesired()
	hasCompleted := servicemode.LastRun(r.service).GetState() == modelv1.JobRunState_JOB_RUN_STATE_COMPLETED
	switch state := r.status.GetState(); {
	case r.goal.NoRun, state == servicestatus.Idle, hasCompleted && state != servicestatus.Progressing:
		r.Converged, r.Monitored = true, true
	case r.status.GetReason() == servicestatus.RunFailed:
		r.Fault = &RunError{r.status.GetCause()}
	case state == servicestatus.Failed:
		r.Fault = errors.New(r.status.GetCause())
	}
}

// compareTasks judges a service that is no job.
func (r *Report) compareTasks() {
	s, update := r.status, rollout.Of(r.service)
	r.needsTarget = r.goal.Update || !r.goal.Scale && !update.InProgress && !update.Paused
	if r.Done, r.Total = s.GetReady(), s.GetDesired(); r.needsTarget {
		r.Done = s.GetUpdated()
	}
	if r.onlyCanaries = r.goal.Update && update.InProgress && update.Canaries > 0; r.onlyCanaries {
		r.Total = min(r.Total, update.Canaries)
	}
	r.Converged = r.Done+r.leftOut() >= r.Total && s.GetSurplus() == 0
	r.Monitored = s.GetState() == servicestatus.Completed
	switch {
	case s.GetReason() == servicestatus.UpdatePaused && r.goal.Update:
		r.Fault = errors.New("service " + s.GetCause())
	case s.GetReason() == servicestatus.UpdatePaused:
		if !r.Converged && r.failedSince() {
			r.Fault = fmt.Errorf("tasks of the paused update fail: %s", phrase.UpdatePaused.Trim(s.GetCause()))
		}
	case s.GetReason() == servicestatus.OnlyLoopback:
		if r.Converged && s.GetState() == servicestatus.Failed {
			r.Fault = iostreams.WithHint(errors.New(s.GetCause()), r.loopbackHint())
		}
	case s.GetReason() == servicestatus.ProgramEnded:
		r.Fault = iostreams.WithHint(errors.New(s.GetCause()), "ctl service logs --tail 20 "+r.name())
	case s.GetState() == servicestatus.Failed:
		r.Fault = errors.New(s.GetCause())
	}
	if r.goal.Update {
		r.compareUpdate()
	}
}

// loopbackHint returns the ways out for a service whose published port answers only on loopback.
func (r *Report) loopbackHint() string {
	template := r.state.GetService().GetTemplate()
	flags := containerspec.AllowLoopbackFlags(template, containerspec.WatchedPorts(r.service.GetSpec().GetPorts(), template))
	return "let the program listen on all addresses; if clients do not need the port, stop publishing it, or run: ctl service update " + flags + " " + r.name()
}

// compareUpdate adds the state of the update.
func (r *Report) compareUpdate() {
	message := r.service.GetUpdate().GetMessage()
	switch state := r.service.GetUpdate().GetState(); state {
	case modelv1.UpdateState_UPDATE_STATE_UPDATING, modelv1.UpdateState_UPDATE_STATE_ROLLBACK_STARTED:
		awaitsPromotion := rollout.Of(r.service).AwaitsPromotion
		// An update does not end while a replica waits for its node, or before it has changed one node of a global service.
		cannotEnd := r.leftOut() > 0 && (r.service.GetSpec().GetGlobal() == nil || r.Done == 0)
		isWanted := r.goal.Rollback || state == modelv1.UpdateState_UPDATE_STATE_UPDATING
		r.Converged = r.Converged && (awaitsPromotion || isWanted && (cannotEnd || r.Monitored))
		r.Monitored = r.Monitored || awaitsPromotion && !r.failedSince()
		if r.Fault == nil && r.Done+r.leftOut() >= r.Total && cannotEnd && !isWanted {
			r.Fault = r.rolledBack()
		}
	case modelv1.UpdateState_UPDATE_STATE_COMPLETED:
		// With --update-failure-action continue, an update completes although its tasks fail.
		r.Monitored = r.Monitored || !r.failedSince() && r.service.GetCurrent() == r.service.GetTarget()
		// A task does not run on its next node, see package orchestrate.
		if r.goal.Moves && phrase.IsMovesFailed(message) {
			r.Fault = errors.New(message)
		}
		r.Fault = cmp.Or(r.Fault, r.onlyWithdrawnLeft())
	case modelv1.UpdateState_UPDATE_STATE_ROLLBACK_COMPLETED:
		r.Monitored = true
		withdrawn := r.onlyWithdrawnLeft()
		isExpected := r.goal.Rollback || r.goal.EarlierRollback != 0 && r.service.GetUpdate().GetStartedAt() == r.goal.EarlierRollback
		if !isExpected && (r.Converged || withdrawn != nil) {
			r.Fault = r.rolledBack()
		}
		r.Fault = cmp.Or(r.Fault, withdrawn)
	}
	if want, got := r.goal.Revision, r.service.GetTarget(); r.Fault == nil && r.Converged && want != 0 && got != want {
		r.Fault = fmt.Errorf("another update or a rollback has replaced revision %d with %d", want, got)
	}
	if r.Fault != nil && r.Done < r.Total {
		r.Fault = r.withOutage(r.Fault)
	}
}

// leftOut returns the number of slots that cannot reach the goal for now. The managers choose canaries among the others.
func (r *Report) leftOut() uint64 {
	if r.onlyCanaries || r.isJob() && r.goal.NoRun {
		return 0
	}
	return r.status.GetLeftOut()
}

// failedSince reports whether a task that was created after the expected change has failed.
func (r *Report) failedSince() bool {
	return r.status.GetLastFailure().GetCreatedIndex() > r.goal.Version
}

func (r *Report) rolledBack() error {
	text := phrase.UpdateRolledBack.Trim(r.service.GetUpdate().GetMessage())
	if f := r.status.GetUpdateFailure(); f.GetCreatedIndex() > r.goal.Version {
		text += fmt.Sprintf("; task %s.%s had failed: %s", r.name(), f.GetSlot(), f.GetError())
	}
	return errors.New("service update rolled back: " + text)
}

// onlyWithdrawnLeft returns an error if the service lacks only slots whose task is withdrawn. After the end of an update, the
// managers do nothing more for such a slot.
func (r *Report) onlyWithdrawnLeft() error {
	s := r.status
	first := slices.IndexFunc(s.GetSlots(), (*controlv1.SlotStatus).GetWithdrawn)
	awaitsUpdate := slices.ContainsFunc(s.GetSlots(), func(s *controlv1.SlotStatus) bool { return s.GetWithdrawn() && s.GetOutdated() })
	if first < 0 || awaitsUpdate || s.GetSurplus() > 0 || r.Done+r.leftOut()+s.GetWithdrawn() < r.Total {
		return nil
	}
	service, slot := r.name(), s.GetSlots()[first]
	return fmt.Errorf("only %d of %d tasks are available; task %s.%s: %s; the task keeps running, see: ctl explain %[3]s",
		r.Done, r.Total, service, slot.GetName(), slot.GetCause())
}

// withOutage returns fault as a DownError, unless a task serves or a slot returns to its former revision.
func (r *Report) withOutage(fault error) error {
	paused := r.service.GetUpdate().GetState() == modelv1.UpdateState_UPDATE_STATE_PAUSED
	returns := func(s *controlv1.SlotStatus) bool {
		return s.GetOutdated() && s.GetPhase() == servicestatus.SlotStarting
	}
	if !r.status.GetDown() || paused && slices.ContainsFunc(r.status.GetSlots(), returns) {
		return fault
	}
	return &DownError{CanRollBack: paused, service: r.name(), problem: formatter.Outage(r.status), cause: fault}
}

// result returns the error of a service that has converged and is stable: nil if it has reached the goal everywhere. An error for a
// part of the service has the exit code [iostreams.ExitPartial].
func (r *Report) result() error {
	switch s := r.status; {
	case s.GetDown():
		service, cause := r.name(), s.GetCause()
		if s.GetLeftOut() > 0 && r.service.GetRefusal() == "" {
			cause = servicestatus.DescribeLeftOut(s)
		}
		return iostreams.WithHint(fmt.Errorf("none of its tasks runs: %s", cause), "ctl explain "+service)
	case r.leftOut() > 0:
		return leftOutError(r.state.GetService())
	case r.goal.LimitFaults != "":
		return partialError(r.name(), "is updated, but "+phrase.LimitDoesNotWork.With(r.goal.LimitFaults))
	}
	return nil
}

// leftOutError returns the error for a service that has left slots out. It has the exit code [iostreams.ExitPartial].
func leftOutError(v *controlv1.ServiceView) error {
	s, service := v.GetStatus(), v.GetService().GetSpec().GetName()
	if servicemode.IsJob(v.GetService().GetSpec()) {
		err := fmt.Errorf("the last run of job %s lacks %d of %d tasks: %s", service, s.GetLeftOut(), s.GetDesired(), servicestatus.DescribeLeftOut(s))
		return &iostreams.Error{Code: iostreams.ExitPartial, Hint: `"ctl service update --force ` + service + `" starts another run`, Err: err}
	}
	return partialError(service,
		fmt.Sprintf("lacks %d of %d tasks in its present version: %s", s.GetLeftOut(), s.GetDesired(), servicestatus.DescribeLeftOut(s)))
}

func partialError(service, problem string) error {
	return &iostreams.Error{Code: iostreams.ExitPartial, Hint: "ctl explain " + service, Err: fmt.Errorf("service %s %s", service, problem)}
}

// warning returns what the operator should know about a service that has reached its goal, or "".
func (r *Report) warning() string {
	switch {
	case r.status.GetReason() == servicestatus.OnlyLoopback:
		return "service " + r.name() + ": " + r.status.GetCause()
	case r.status.GetState() == servicestatus.Completed && !r.isJob():
		return "all tasks of service " + r.name() + " have completed; for a program that is meant to end, use the mode replicated-job"
	}
	return ""
}

const (
	// defaultMonitor is how long new tasks are monitored if the service does not set it.
	defaultMonitor = 5 * time.Second
	// planTime is the time in which the leader plans a changed service. Until then, a refusal can be that of the previous version.
	planTime = time.Second
)

// monitor returns how long the service must stay converged.
func (r *Report) monitor() time.Duration {
	c, monitor := r.service.GetSpec().GetUpdate(), defaultMonitor
	if r.goal.Rollback {
		c = r.service.GetSpec().GetRollback()
	}
	if c != nil {
		monitor = time.Duration(c.GetMonitor())
	}
	if r.service.GetRefusal() != "" {
		return max(monitor, planTime)
	}
	return monitor
}
