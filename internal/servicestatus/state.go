package servicestatus

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/skep-project/skep/internal/containerspec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/phrase"
	"github.com/skep-project/skep/internal/rollout"
	"github.com/skep-project/skep/internal/servicemode"
	"github.com/skep-project/skep/internal/slot"
	"github.com/skep-project/skep/internal/taskstate"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// blame sets the reason and the cause, unless the service has a reason that is as bad.
func (j *judge) blame(reason controlv1.ServiceStatus_Reason, cause func() string) {
	if j.Reason == 0 || reason < j.Reason {
		j.Reason, j.Cause = reason, cause()
	}
}

func (j *judge) taskName(slot string) string { return j.spec.GetName() + "." + slot }

// blameSlot adds the fault of a slot. failed is the task of its failure, or nil.
func (j *judge) blameSlot(s *slotState, failed *slot.Task) {
	say := func(format, cause string) func() string {
		return func() string { return fmt.Sprintf(format, j.taskName(s.name()), cause) }
	}
	if failed != nil && failed.Observed == taskstate.Rejected && failed.Revision == j.target && phrase.IsMissingImage(j.errorOf(failed)) {
		j.withoutImage, j.imageError = j.withoutImage+1, j.errorOf(failed)
	}
	switch last := cmp.Or(s.successor, s.task); {
	case j.isJob && j.run.GetEndedAt() != 0: // the run has the result
		if s.culprit != nil {
			j.blame(TaskFails, say("task %s: %s", s.cause))
		}
	case s.phase == SlotFailed && !j.isUpdating() && !j.isJob:
		j.blame(NoRestart, say("task %s has ended and the restart policy does not restart it: %s", s.cause))
	case j.awaitsRegistry(last):
		j.blame(RegistryUnreachable, say("task %s starts when its registry answers: %s", j.errorOf(last)))
	case s.phase <= SlotFailing:
		j.blame(TaskFails, say("task %s: %s", s.cause))
	case s.phase == SlotWaiting && holds(s.task):
		j.blame(TaskWaits, say("task %s: %s", s.cause))
	case s.successor != nil && s.successor.Node.IsZero() && j.obstacleOf(s.successor) != "":
		j.blame(TaskWaits, say("the successor of task %s waits: %s", j.obstacleOf(s.successor)))
	case s.phase == SlotLost && s.leftOut == "":
		j.blame(NodeLost, say("task %s: %s", s.cause))
	case j.isBehind(s) && s.leftOut == "" && s.successor != nil && s.successor.Ended():
		j.blame(NotUpdated, say("task %s keeps an earlier version, because its successor has not taken over: %s", j.errorOf(s.successor)))
	}
}

// conclude sets the state from the counts and the reason of the slots.
func (j *judge) conclude() {
	switch {
	case j.Service.GetRemoving():
		j.State, j.Reason, j.Cause, j.Desired, j.Status.LeftOut, j.LeftOutCauses, j.Absent = Removing, 0, "", 0, 0, nil, 0
	case j.isJob:
		j.State = j.jobState()
	default:
		j.blameService()
		done := j.Status.Completed
		if j.Reason == ProgramEnded {
			done = 0
		}
		needed := j.Desired - min(j.Desired, done)
		j.Missing = needed - min(needed, j.Running+j.excused)
		hasCompleted := done > 0 && needed <= j.Status.LeftOut // wherever it could
		j.Status.Down = j.serving == 0 && (needed > 0 && !hasCompleted || j.hasNoNode())
		j.State = j.serviceState()
	}
}

// blameService adds the faults that no single slot shows.
func (j *judge) blameService() {
	if j.rollout.Paused {
		j.blame(UpdatePaused, j.describePause)
	}
	if j.withoutImage > 0 && j.withoutImage+j.Status.LeftOut >= j.Desired && j.Ready == 0 {
		j.blame(MissingImage, func() string { return j.imageError })
	}
	if (j.hasCompleted() || j.Status.Completed > 0 && !j.isUpdating()) && containerspec.IsMeantToServe(j.spec, j.Facts.Template(j.Service, j.target)) {
		j.blame(ProgramEnded, func() string {
			return fmt.Sprintf("%d of %d tasks have completed, but the service has a port or a health check", j.Status.Completed, j.Desired)
		})
	}
	if refusal := j.Service.GetRefusal(); refusal != "" && j.Desired > 0 {
		j.blame(TaskWaits, func() string { return refusal })
	}
	if j.hasNoNode() {
		j.blame(NoNode, j.describeNoNode)
	}
	j.blameLeftOut()
}

func (j *judge) hasNoNode() bool { return j.spec.GetGlobal() != nil && j.Desired == 0 }

// keepsExcludedTasks reports whether a global service runs only on nodes that its update excludes.
func (j *judge) keepsExcludedTasks() bool {
	return j.hasNoNode() && j.Running > 0 && j.Service.GetCurrent() != j.target
}

func (j *judge) describeNoNode() string {
	text := "each node is drained or does not satisfy the constraints"
	if j.keepsExcludedTasks() {
		text += "; the tasks of the previous version keep running (--min-available 0 stops them)"
	}
	return text
}

func (j *judge) blameLeftOut() {
	if j.Status.LeftOut > 0 {
		j.blame(LeftOut, func() string { return DescribeLeftOut(j.ServiceStatus) })
	}
}

// hasCompleted reports whether the tasks of all slots have completed, and no update replaces them.
func (j *judge) hasCompleted() bool {
	return j.Desired > 0 && j.Status.Completed >= j.Desired && j.Updated >= j.Desired
}

// describePause returns the message of a paused update, with the name and the error of its task in place of the id.
func (j *judge) describePause() string {
	message := j.Service.GetUpdate().GetMessage()
	if f := j.UpdateFailure; f != nil && strings.Contains(message, id.Of(f.GetTask()).String()) {
		message = strings.Replace(message, id.Of(f.GetTask()).String(), j.taskName(f.GetSlot()), 1) + ": " + f.GetError()
	}
	if j.rollout.Kind == rollout.Rollback {
		return "rollback paused: " + phrase.RollbackPaused.Trim(message)
	}
	return "update paused: " + phrase.UpdatePaused.Trim(message)
}

func (j *judge) serviceState() controlv1.ServiceStatus_State {
	isChanging := j.isUpdating() && !j.rollout.AwaitsPromotion
	switch reason := j.Reason; {
	case reason == UpdatePaused, reason == NoRestart, reason == RegistryUnreachable, reason == ProgramEnded, j.keepsExcludedTasks():
		return Failed
	case j.failsOnLoopback && reason == OnlyLoopback && (!isChanging || j.Status.LeftOut > 0):
		return Failed
	case reason != 0 && j.Status.Down:
		return Down
	case reason != 0:
		return Degraded
	case j.hasCompleted():
		return Completed
	case isChanging, j.Surplus > 0, j.Ready < j.Desired:
		return Progressing
	case j.rollout.AwaitsPromotion:
		return AwaitsPromotion
	case j.Updated < j.Desired:
		return Progressing
	case j.Desired == 0:
		return Idle
	}
	return Converged
}

func (j *judge) jobState() controlv1.ServiceStatus_State {
	switch j.run.GetState() {
	case modelv1.JobRunState_JOB_RUN_STATE_UNSPECIFIED:
		return Idle
	case modelv1.JobRunState_JOB_RUN_STATE_COMPLETED:
		j.Reason, j.Cause = 0, ""
		if j.Status.Completed+j.Status.LeftOut < j.Desired { // after a change of the completions, the run continues
			return Progressing
		}
		if j.blameLeftOut(); j.Reason != 0 {
			return Degraded
		}
		return Completed
	case modelv1.JobRunState_JOB_RUN_STATE_RUNNING:
		atOnce := min(j.Desired, cmp.Or(j.spec.GetReplicatedJob().GetMaxConcurrent(), j.Desired))
		if j.withoutImage > 0 && j.withoutImage >= atOnce && j.Status.Completed == 0 {
			j.blame(MissingImage, func() string { return j.imageError })
		}
		if j.blameLeftOut(); j.Reason == RegistryUnreachable && j.Running == 0 {
			return Failed
		} else if j.Reason != 0 {
			return Degraded
		}
		return Progressing
	}
	j.Reason, j.Cause = RunFailed, fmt.Sprintf("run %d of the job did not complete: %s", j.run.GetNumber(), cmp.Or(j.Cause, j.run.GetMessage()))
	return Failed
}

// Outage returns how a service is down, to follow its name in messages.
func Outage(s *controlv1.ServiceStatus) string {
	if s.GetWithdrawn() > 0 {
		return "is down, none of its tasks passes its health check"
	}
	return "is down, none of its tasks runs"
}

// DescribeLeftOut returns why slots are left out: "dev02 is paused; dev03 is down".
func DescribeLeftOut(s *controlv1.ServiceStatus) string {
	text := strings.Join(s.GetLeftOutCauses(), "; ")
	if more := s.GetLeftOut() - min(s.GetLeftOut(), uint64(len(s.GetLeftOutCauses()))); more > 0 {
		text += fmt.Sprintf("; and %d more", more)
	}
	return text
}

// Stragglers returns the number of slots that no update in progress will give the target revision: those that are left out, and
// those that still run an earlier one. A job has none, because its next run uses the target.
func Stragglers(svc *modelv1.Service, s *controlv1.ServiceStatus) uint64 {
	switch update := rollout.Of(svc); {
	case servicemode.IsJob(svc.GetSpec()):
		return 0
	case update.InProgress || update.Paused:
		return s.GetLeftOut()
	}
	return s.GetLeftOut() + s.GetOutdated()
}
