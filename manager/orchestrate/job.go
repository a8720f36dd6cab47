package orchestrate

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/servicemode"
	"github.com/skep-project/skep/internal/slot"
	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A jobPlanner plans a job: a service whose tasks run to completion.
//
// A job has runs, and only the last one creates tasks. Each run has one slot per completion, or
// one per node. A slot needs tasks until one of them completes. The restart policy decides about
// the failed ones; a lost or evicted task always gets a successor. There is no handover: on a node that drains, a
// task may finish until the deadline.
//
// A plan that starts a run changes only the service record, and the next plan creates the tasks.
// The record has one version, so a run starts once, whichever manager leads.
//
// Invariants:
//
//   - At most max_concurrent tasks of the job may run at the same time, as far as the managers
//     know. This includes the tasks of earlier runs that are stopping.
//   - A slot has at most one task that may run, and none after one of the run has completed.
type jobPlanner struct {
	*planner
	run *modelv1.JobRun // the last run, nil before the first one
	// busy is the number of tasks that may run.
	busy  int
	slots []jobSlot
	// overdue is true if the next scheduled time has come, and the run has only retries left. They get no successors.
	overdue bool
}

// A jobSlot is the place of one task that must complete.
type jobSlot struct {
	SlotPlan
	tasks  []Task // of all runs, oldest first
	wanted bool
	state  completion
	// retryAt is the time from which an open slot can have its next task.
	retryAt int64
}

// completion is the progress of a slot in the current run.
type completion uint8

const (
	open      completion = iota // needs a task
	active                      // has a task that may run
	completed                   // a task has completed
	failed                      // the restart policy allows no further task
)

func (p *jobPlanner) plan() {
	started := p.followSchedule()
	p.dropOldRuns()
	if servicemode.LastRun(p.svc) == nil || started {
		return
	}
	p.readRun()
	p.createTasks()
	p.finishRun()
	for i := range p.slots {
		p.emit(p.slots[i].SlotPlan)
	}
}

// readRun derives the state of the slots in the last run.
func (p *jobPlanner) readRun() {
	p.run, p.busy = servicemode.LastRun(p.svc), 0
	p.collectSlots()
	for i := range p.slots {
		p.classifyJobSlot(&p.slots[i])
	}
}

// frozen reports whether the last run has ended and does not continue.
func (p *jobPlanner) frozen() bool {
	return p.run.GetEndedAt() != 0 && !resumable(p.svc, p.run)
}

// revision returns the revision of the next tasks. A run that has ended continues with the current one, because its own can
// refer to a secret that was rotated since and deleted.
func (p *jobPlanner) revision() uint64 {
	if p.run.GetEndedAt() != 0 {
		return p.svc.GetTarget()
	}
	return p.run.GetRevision()
}

// collectSlots creates the slots of the current run and those that still have tasks.
func (p *jobPlanner) collectSlots() {
	p.slots = make([]jobSlot, 0, len(p.planner.slots))
	for _, s := range p.planner.slots {
		p.slots = append(p.slots, jobSlot{SlotPlan: SlotPlan{Slot: s.number, Node: s.node}, tasks: s.tasks})
	}
	switch {
	case p.frozen():
	case p.global():
		p.selectJobNodes()
	default:
		p.selectJobNumbers()
	}
}

// selectJobNumbers marks the slots from 1 to the number of completions, and adds missing ones.
func (p *jobPlanner) selectJobNumbers() {
	want := min(p.svc.GetSpec().GetReplicatedJob().GetCompletions(), maxReplicas)
	at, have := 0, len(p.slots)
	for number := uint64(1); number <= want; number++ {
		for at < have && p.slots[at].Slot < number {
			at++
		}
		if at < have && p.slots[at].Slot == number {
			p.slots[at].wanted = true
		} else {
			p.slots = append(p.slots, jobSlot{SlotPlan: SlotPlan{Slot: number}, wanted: true})
		}
	}
	slices.SortFunc(p.slots, compareJobSlots)
}

// selectJobNodes selects a slot on every node of the run. A node that joined after the run started
// is not part of it. If the run has no node that can run a task, it starts again with the later nodes,
// see finishRun.
func (p *jobPlanner) selectJobNodes() {
	seen := make(map[id.ID]bool, len(p.slots))
	for i := range p.slots {
		s := &p.slots[i]
		seen[s.Node], s.wanted = true, p.inRun(s.Node) || s.tasks[len(s.tasks)-1].Leaves()
	}
	for node := range p.Nodes {
		if !seen[node] && p.inRun(node) {
			p.slots = append(p.slots, jobSlot{SlotPlan: SlotPlan{Node: node}, wanted: true})
		}
	}
	slices.SortFunc(p.slots, compareJobSlots)
}

// inRun reports whether a global job runs on the node.
func (p *jobPlanner) inRun(node id.ID) bool {
	return p.Nodes[node].JoinedAt <= p.run.GetStartedAt() && p.belongsOn(p.revision(), node)
}

// skipsNode reports whether the run does not wait for a slot without a task, because its node gets
// no new tasks. It waits for a node whose state is unknown, and for free resources.
func (p *jobPlanner) skipsNode(s *jobSlot) bool {
	return p.global() && !p.isUnknown(s.Node) && p.nodeRefusal(p.revision(), s.Node, false) != ""
}

// hasLaterNode reports whether a node that joined after the start of the run can run its task.
func (p *jobPlanner) hasLaterNode() bool {
	for node, n := range p.Nodes {
		if n.JoinedAt > p.run.GetStartedAt() && p.nodeRefusal(p.revision(), node, false) == "" {
			return true
		}
	}
	return false
}

func (p *jobPlanner) isUnknown(node id.ID) bool {
	return p.Nodes[node].State == modelv1.NodeState_NODE_STATE_UNKNOWN
}

// classifyJobSlot derives the state of a slot from its tasks, and stops those that must not run.
func (p *jobPlanner) classifyJobSlot(s *jobSlot) {
	run := s.tasksOf(p.run.GetNumber())
	if s.wanted && slices.ContainsFunc(run, succeeded) {
		s.state = completed
	}
	needed := s.wanted && s.state != completed
	for i := range s.tasks {
		t := &s.tasks[i]
		if t.Class > slot.Lost {
			p.busy++
			s.state = max(s.state, active)
		}
		if t.Live() && needed && t.Run == p.run.GetNumber() {
			needed = false
			continue
		}
		if t.Class != slot.Dead && t.Wanted() {
			s.Updates = append(s.Updates, TaskUpdate{Task: t.ID, Desired: taskstate.Shutdown, Reason: cmp.Or(t.StopReason, p.stopReason(t))})
		}
	}
	if s.state == open && len(run) > 0 {
		p.retry(s, &run[len(run)-1])
	}
}

// succeeded reports whether t has completed before a manager asked it to stop.
func succeeded(t Task) bool { return t.Observed == taskstate.Complete && t.EndedByItself() }

// stopReason explains why a task on a usable node must stop.
func (p *jobPlanner) stopReason(t *Task) string {
	switch {
	case t.Run != p.run.GetNumber():
		return fmt.Sprintf("run %d replaced run %d", p.run.GetNumber(), t.Run)
	case p.frozen():
		return p.run.GetMessage()
	}
	return ""
}

// retry decides about the next task after the last one of the run has ended without success.
func (p *jobPlanner) retry(s *jobSlot, last *Task) {
	if !last.EndedByItself() {
		p.keep(last)
		return
	}
	at, again := p.reader.RestartTime(last)
	if s.retryAt = at; !again {
		s.state = failed
	}
}

// createTasks creates the tasks that may start now, lowest slots first.
func (p *jobPlanner) createTasks() {
	limit := int(min(p.svc.GetSpec().GetReplicatedJob().GetMaxConcurrent(), maxReplicas))
	for i := range p.slots {
		s := &p.slots[i]
		switch {
		case !s.wanted || s.state != open || p.overdue || p.skipsNode(s):
		case s.retryAt > p.now:
			p.wakeAt(s.retryAt)
		case p.global() && p.isUnknown(s.Node):
		case limit == 0 || p.busy < limit:
			p.createTask(s)
			s.state = active
			p.busy++
		}
	}
}

// createTask adds a task of the run to the plan of s. Of an earlier run it remembers only the nodes that have failed.
func (p *jobPlanner) createTask(s *jobSlot) {
	var before plannedSlot
	if n := len(s.tasks); n > 0 {
		before.Incumbent = &s.tasks[n-1]
	}
	p.create(&before, &s.SlotPlan, p.revision(), roleIncumbent)
	s.Run = p.run.GetNumber()
	run := s.tasksOf(s.Run)
	if len(run) == 0 && s.Memory != nil {
		s.Memory = &modelv1.SlotMemory{Failures: s.Memory.GetFailures()}
	}
	for i := range run {
		if t := &run[i]; t.Wanted() && t.Ended() {
			s.shutdown(t)
		}
	}
}

// tasksOf returns the tasks of a run, which are the last ones of the slot.
func (s *jobSlot) tasksOf(run uint64) []Task {
	for i := range s.tasks {
		if s.tasks[i].Run == run {
			return s.tasks[i:]
		}
	}
	return nil
}

// finishRun records the end of the run, or that an ended run continues.
func (p *jobPlanner) finishRun() {
	total, failures, unfinished := p.countSlots()
	ended := p.run.GetEndedAt() != 0
	switch {
	case p.frozen(), ended && unfinished == 0, !ended && unfinished > 0:
	case !ended && total == 0 && p.global():
		if p.hasLaterNode() {
			p.editService(func(s *modelv1.Service) { servicemode.LastRun(s).StartedAt = p.now })
		}
	case ended:
		p.editService(func(s *modelv1.Service) {
			servicemode.LastRun(s).Revision = p.revision()
			endRun(servicemode.LastRun(s), modelv1.JobRunState_JOB_RUN_STATE_RUNNING, "", 0)
		})
	case total == 0 && p.BacksUp:
		p.endLastRun(modelv1.JobRunState_JOB_RUN_STATE_FAILED, "the job has 0 replicas")
	case failures > 0:
		p.endLastRun(modelv1.JobRunState_JOB_RUN_STATE_FAILED, fmt.Sprintf("%d of %d tasks failed", failures, total))
	default:
		p.endLastRun(modelv1.JobRunState_JOB_RUN_STATE_COMPLETED, "")
	}
}

// maxLeftOutReasons limits the nodes that the record of a run names.
const maxLeftOutReasons = 10

// endLastRun records the end of the run, with the nodes that it has left out.
func (p *jobPlanner) endLastRun(state modelv1.JobRunState, message string) {
	p.editService(func(svc *modelv1.Service) {
		run := servicemode.LastRun(svc)
		endRun(run, state, message, p.now)
		for i := range p.slots {
			if s := &p.slots[i]; s.wanted && s.state == open && p.skipsNode(s) {
				if run.LeftOut++; run.LeftOut <= maxLeftOutReasons {
					run.LeftOutReasons = append(run.LeftOutReasons, p.Nodes[s.Node].Name+" "+p.nodeRefusal(p.revision(), s.Node, false))
				}
			}
		}
	})
}

// countSlots counts the slots of the run.
func (p *jobPlanner) countSlots() (total, failures, unfinished int) {
	for i := range p.slots {
		s := &p.slots[i]
		if !s.wanted || s.state == open && p.skipsNode(s) {
			continue
		}
		total++
		switch s.state {
		case failed:
			failures++
		case open, active:
			unfinished++
		}
	}
	return total, failures, unfinished
}

func compareJobSlots(a, b jobSlot) int { return compareSlots(a.SlotPlan, b.SlotPlan) }
