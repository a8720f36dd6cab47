package orchestrate

import (
	"cmp"

	"github.com/skep-project/skep/internal/servicemode"
	"github.com/skep-project/skep/internal/slot"
	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// planOneOff plans a job that runs its command at most once. It has one run, which never continues after its end, and one task,
// whose record stays as long as the job.
func (p *planner) planOneOff() {
	var t *Task
	if len(p.Tasks) > 0 {
		t = &p.Tasks[0]
	}
	p.keep(t)
	if servicemode.LastRun(p.svc).GetEndedAt() == 0 {
		if state, message := p.oneOffState(t); state != modelv1.JobRunState_JOB_RUN_STATE_RUNNING {
			p.editService(func(s *modelv1.Service) { endRun(servicemode.LastRun(s), state, message, p.now) })
		}
	}
	run, plan := servicemode.LastRun(p.svc), SlotPlan{Slot: 1}
	switch ended := run.GetEndedAt() != 0; {
	case t == nil && !ended:
		p.create(&plannedSlot{}, &plan, run.GetRevision(), roleIncumbent)
		plan.Run = run.GetNumber()
	case t == nil, !ended:
	case t.Class != slot.Dead && t.Wanted():
		plan.Updates = []TaskUpdate{{Task: t.ID, Desired: taskstate.Shutdown, Reason: run.GetMessage()}}
	}
	p.emit(plan)
}

// oneOffState returns the state of the run with the task t, which is nil before its creation.
func (p *planner) oneOffState(t *Task) (state modelv1.JobRunState, message string) {
	const failed = modelv1.JobRunState_JOB_RUN_STATE_FAILED
	switch {
	case t != nil && succeeded(*t):
		return modelv1.JobRunState_JOB_RUN_STATE_COMPLETED, ""
	case t.EndedByItself():
		return failed, "its task failed"
	case p.reached(p.svc.GetOneOff().GetDeadlineAt()):
		return modelv1.JobRunState_JOB_RUN_STATE_TIMED_OUT, "it had not ended at its deadline"
	case t != nil && !t.Live():
		return failed, cmp.Or(t.StopReason, t.Reason, "its node has stopped or lost the container")
	case !t.Placed() && p.svc.GetMeta().GetCreatedIndex() < p.RestoredIndex: // a placed task only continues its container
		return failed, "the swarm was restored, and the command may have run since the backup"
	}
	return modelv1.JobRunState_JOB_RUN_STATE_RUNNING, ""
}
