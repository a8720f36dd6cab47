package orchestrate

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/skep-project/skep/internal/calendar"
	"github.com/skep-project/skep/internal/servicemode"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// defaultKeptRuns applies if neither the schedule nor the cluster sets the number of runs.
const defaultKeptRuns = 5

// followSchedule ends a run at its deadline and starts the run that is due. It reports whether it
// started one. If several times have passed, it starts one run for the last of them.
func (p *jobPlanner) followSchedule() (started bool) {
	schedule := p.svc.GetSpec().GetSchedule()
	if schedule == nil {
		return false
	}
	clock := p.clock()
	p.enforceDeadline(time.Duration(schedule.GetDeadline()), clock)
	c, err := calendar.Parse(schedule)
	if err != nil {
		return false // control accepts only valid schedules, so a newer version wrote this one
	}
	if next := c.Next(clock); !next.IsZero() {
		p.wakeAtClock(next.Sub(clock))
	}
	due := c.Latest(p.followedUntil(clock), clock)
	if due.IsZero() || p.hasRunFor(due, clock) {
		return false
	}
	return p.startDue(schedule, due.UnixNano(), clock.UnixNano())
}

// clock returns the time that schedules follow.
func (p *jobPlanner) clock() time.Time {
	if p.Clock.IsZero() {
		return p.Now
	}
	return p.Clock
}

// wakeAtClock wakes the planner when the leader's clock has advanced by d. Log time that is ahead of the clock advances
// more slowly, at nine tenths of its speed. The planner may wake too early, and then waits again.
func (p *jobPlanner) wakeAtClock(d time.Duration) {
	if p.clock().Before(p.Now) {
		d = min(max(d/10*9, time.Millisecond), clockError) // the clock can be corrected at any time
	}
	p.wakeAt(p.now + int64(d))
}

// clockError is the difference between the clocks of two leaders that starts no run twice.
const clockError = time.Minute

// followedUntil returns the scheduled time after which runs are due. If it is in the future, a leader with a wrong
// clock has written it, and the times until then count again.
func (p *jobPlanner) followedUntil(clock time.Time) time.Time {
	until := time.Unix(0, cmp.Or(p.svc.GetJob().GetScheduledUntil(), p.svc.GetMeta().GetCreatedAt()))
	if until.Sub(clock) <= clockError {
		return until
	}
	p.editService(func(s *modelv1.Service) {
		if s.Job == nil {
			s.Job = &modelv1.JobStatus{}
		}
		s.Job.ScheduledUntil = clock.UnixNano()
	})
	return clock
}

// hasRunFor reports whether a run was started for a scheduled time that is due again, because the clock was behind in between.
// A run that started longer ago than the scheduled time is one of a clock that was ahead, and does not count.
func (p *jobPlanner) hasRunFor(due, clock time.Time) bool {
	return slices.ContainsFunc(p.svc.GetJob().GetRuns(), func(r *modelv1.JobRun) bool {
		return r.GetScheduledAt() == due.UnixNano() && p.now-r.GetStartedAt() <= int64(clock.Sub(due)+clockError)
	})
}

// startDue starts or skips the run of a scheduled time. clock is the present time.
func (p *jobPlanner) startDue(schedule *modelv1.Schedule, due, clock int64) (started bool) {
	last := servicemode.LastRun(p.svc)
	running := last != nil && last.GetEndedAt() == 0
	deadline := schedule.GetDeadline()
	switch {
	case !p.global() && p.svc.GetSpec().GetReplicatedJob().GetCompletions() == 0:
		p.skip(due, "the job had 0 replicas")
	case deadline > 0 && clock-due >= deadline:
		p.skip(due, "its deadline had passed")
	case running && schedule.GetOverlap() != modelv1.ScheduleOverlap_SCHEDULE_OVERLAP_REPLACE && p.onlyRetries():
		p.endRetries() // then it starts
	case running && schedule.GetOverlap() == modelv1.ScheduleOverlap_SCHEDULE_OVERLAP_QUEUE:
		// It starts when the run in progress has ended.
	case running && schedule.GetOverlap() != modelv1.ScheduleOverlap_SCHEDULE_OVERLAP_REPLACE:
		p.skip(due, fmt.Sprintf("run %d had not ended", last.GetNumber()))
	default:
		p.editService(func(s *modelv1.Service) {
			StartRun(s, due, p.now)
			servicemode.LastRun(s).Late = clock-due > int64(lateAfter)
		})
		return true
	}
	return false
}

// onlyRetries reports whether each unfinished slot of the run has failed in it. A task of a former revision that waits for a
// node counts as failed, because the operator has corrected the job since.
func (p *jobPlanner) onlyRetries() (found bool) {
	p.readRun()
	for i := range p.slots {
		s := &p.slots[i]
		if !s.wanted || s.state > active || s.state == open && p.skipsNode(s) {
			continue
		}
		run := s.tasksOf(p.run.GetNumber())
		if len(run) == 0 {
			return false
		}
		last := &run[len(run)-1]
		if stale := last.Live() && !last.Placed() && last.Revision != p.svc.GetTarget(); !stale && !p.failedInRun(last) {
			return false
		}
		found = true
	}
	return found
}

// failedInRun reports whether t or an earlier task of its slot has failed in the current run. An unreachable registry counts,
// although it uses no attempt. Otherwise a wrong name of a registry would block all later runs.
func (p *jobPlanner) failedInRun(t *Task) bool {
	m := p.reader.Recall(t)
	return m.GetEnds() > 0 || slices.ContainsFunc(m.GetFailures(), func(f *modelv1.TaskFailures) bool { return f.GetAt() > p.run.GetStartedAt() })
}

// endRetries fails the run in progress. A retry that has a node may end first.
func (p *jobPlanner) endRetries() {
	p.overdue = true
	for i := range p.Tasks {
		if p.Tasks[i].Placed() {
			return
		}
	}
	total, failures, unfinished := p.countSlots()
	p.endLastRun(modelv1.JobRunState_JOB_RUN_STATE_FAILED, fmt.Sprintf("%d of %d tasks had not completed at the next scheduled time", failures+unfinished, total))
}

func (p *jobPlanner) skip(due int64, reason string) {
	p.editService(func(s *modelv1.Service) {
		if s.Job == nil {
			s.Job = &modelv1.JobStatus{}
		}
		s.Job.ScheduledUntil, s.Job.SkippedAt, s.Job.SkippedReason = due, due, reason
	})
}

// enforceDeadline ends the run in progress if its deadline has passed. The deadline of a run that
// an operator started counts from its start, which is a log time.
func (p *jobPlanner) enforceDeadline(deadline time.Duration, clock time.Time) {
	last := servicemode.LastRun(p.svc)
	if deadline == 0 || last == nil || last.GetEndedAt() != 0 {
		return
	}
	left := time.Unix(0, last.GetScheduledAt()).Add(deadline).Sub(clock)
	if last.GetScheduledAt() == 0 {
		left = time.Unix(0, last.GetStartedAt()).Add(deadline).Sub(p.Now)
	}
	if left > 0 {
		p.wakeAtClock(left)
		return
	}
	p.editService(func(s *modelv1.Service) {
		endRun(servicemode.LastRun(s), modelv1.JobRunState_JOB_RUN_STATE_TIMED_OUT, "it had not ended at its deadline", p.now)
	})
}

// dropOldRuns removes the oldest ended runs from the service record.
func (p *jobPlanner) dropOldRuns() {
	keep := int(p.svc.GetSpec().GetSchedule().GetKeep())
	if keep == 0 {
		keep = p.KeptRuns
	}
	if keep == 0 {
		keep = defaultKeptRuns
	}
	if keep < 0 || keep > servicemode.MaxKeptRuns {
		keep = servicemode.MaxKeptRuns
	}
	runs := p.svc.GetJob().GetRuns()
	ended := len(runs)
	if ended > 0 && runs[ended-1].GetEndedAt() == 0 {
		ended--
	}
	if ended > keep {
		p.editService(func(s *modelv1.Service) {
			completed := servicemode.LastCompleted(s)
			s.Job.Runs, s.Job.LastCompleted = s.GetJob().GetRuns()[ended-keep:], nil
			if servicemode.LastCompleted(s) == nil {
				s.Job.LastCompleted = completed
			}
		})
	}
}
