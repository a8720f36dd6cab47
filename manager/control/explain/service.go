package explain

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skep-project/skep/internal/calendar"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/nodefault"
	"github.com/skep-project/skep/internal/phrase"
	"github.com/skep-project/skep/internal/rollout"
	"github.com/skep-project/skep/internal/servicemode"
	"github.com/skep-project/skep/internal/servicestatus"
	"github.com/skep-project/skep/internal/slot"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/control/status"
	"github.com/skep-project/skep/manager/control/volumes"
	"github.com/skep-project/skep/manager/reconcile"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// currentTasks returns the task of each slot of a service that can explain a wait: the candidate for the slot, or else
// its incumbent. Of a job, it returns those of the last run.
func (e *explainer) currentTasks(svc *modelv1.Service) (tasks []*store.Task) {
	run := servicemode.LastRun(svc).GetNumber()
	counts := func(t *store.Task) bool { return t.Run == run && (t.Desired != taskstate.Remove || svc.GetRemoving()) }
	for _, all := range display.BySlot(e.snap, id.Of(svc.GetId()), counts) {
		s := slot.ViewOf(svc.GetSpec().GetRestart(), all, (*store.Task).InSlot)
		stopping := all[max(0, slices.IndexFunc(all, func(t *store.Task) bool { return !t.Terminal() }))] // of a removed service
		tasks = append(tasks, cmp.Or(s.Candidate, s.Incumbent, stopping))
	}
	return tasks
}

// service adds the reasons why a service is not as it should be. tasks are its current ones.
func (e *explainer) service(svc *modelv1.Service, tasks []*store.Task) {
	name := svc.GetSpec().GetName()
	e.unconfirmedPorts(svc)
	if svc.GetRemoving() {
		left := slices.DeleteFunc(slices.Clone(tasks), (*store.Task).Terminal)
		e.add(rankStopped, fmt.Sprintf("%s: it is being removed, and %d of its tasks have not ended", name, len(left)), "ctl service ps "+name, e.places(left)...)
		e.serviceStorage(svc, left)
		return
	}
	e.status = status.NewReader(e.snap).WithSlots(svc).ServiceStatus
	e.update(svc, tasks)
	e.blockedUpdate(svc)
	e.blockedTasks(e.snap.TasksByService(id.Of(svc.GetId())))
	e.job(svc)
	e.awaitedVolume(svc, tasks)
	e.unpinnedVolumes(svc)
	e.completedDespiteFaults(tasks)
	if mode := svc.GetSpec().GetReplicated(); mode != nil && mode.GetReplicas() == 0 {
		fewest := svc.GetSpec().GetMinAvailable() + 1 // the minimum must be less than the replicas
		e.add(rankStopped, name+": its number of replicas is 0", fmt.Sprintf("ctl service scale %s=%d", name, fewest), whoChanged(name))
	}
	e.refusingNodes(svc, tasks)
	e.tasks(tasks)
	e.serviceStorage(svc, tasks)
	e.ownVolumes(svc, tasks)
	e.leftData(tasks)
	e.misplacedData(svc, tasks)
	e.outdatedFiles(svc)
	e.missingHostname(svc)
	e.networks(tasks)
	e.unavailablePorts(svc, tasks)
	e.limitedPorts(svc)
	e.unheldAddresses(svc)
	e.unforwardedPorts(svc)
	e.unexplainedState(name)
}

// unexplainedState adds the cause in the status if a service is not well and nothing else has been found.
func (e *explainer) unexplainedState(name string) {
	isUnwell := slices.Contains([]controlv1.ServiceStatus_State{servicestatus.Degraded, servicestatus.Down, servicestatus.Failed}, e.status.GetState())
	if isUnwell && !slices.ContainsFunc(e.found, func(f finding) bool { return f.rank < rankNoted }) {
		e.add(rankDegraded, name+": "+cmp.Or(e.status.GetCause(), "not all of its tasks run"), "ctl service ps --no-trunc "+name)
	}
}

// awaitedVolume adds that the next run of a scheduled job will wait for its data. During a run, its tasks have that reason.
func (e *explainer) awaitedVolume(svc *modelv1.Service, tasks []*store.Task) {
	if svc.GetSpec().GetSchedule() == nil || slices.ContainsFunc(tasks, (*store.Task).HoldsReplica) {
		return
	}
	if names := reconcile.AwaitedVolumes(e.snap, svc); len(names) > 0 {
		name := names[0]
		command, evidence := volumes.RestoreCommand(e.snap, name), "to back up the present data instead: "+phrase.ConfirmPinCommand(name)
		if command == "" {
			command, evidence = phrase.ConfirmPinCommand(name), "restore the data first, then pin it"
		}
		e.add(rankFailing, fmt.Sprintf("%s: its next run will wait, because volume %s was unpinned, and could be empty", svc.GetSpec().GetName(), name),
			command, evidence)
	}
}

// places returns "web.1 on dev01" for each of the first tasks.
func (e *explainer) places(tasks []*store.Task) (lines []string) {
	for _, t := range tasks[:min(len(tasks), display.MaxNames)] {
		lines = append(lines, fmt.Sprintf("%s on %s", display.TaskName(e.snap, t), e.nodeName(t.Node)))
	}
	return lines
}

// tasks adds the faults of tasks. Tasks with the same fault share one finding.
func (e *explainer) tasks(tasks []*store.Task) {
	type fault struct {
		rank rank
		text string
	}
	var reasons []reason // of the first task with each fault
	concerned := make(map[fault][]*store.Task)
	for _, t := range tasks {
		r := e.besideIncumbent(t, e.reason(t))
		if r.text == "" {
			continue
		}
		f := fault{r.rank, r.text}
		if concerned[f] == nil {
			reasons = append(reasons, r)
		}
		concerned[f] = append(concerned[f], t)
	}
	for _, r := range reasons {
		all := concerned[fault{r.rank, r.text}]
		if r.complete != nil {
			r.complete(&r)
		}
		e.add(r.rank, display.TaskNames(e.snap, all)+": "+r.text, r.command, append(r.evidence, r.last)...)
		e.found[len(e.found)-1].concern(e, all)
	}
}

// maxFindingTasks limits the ids in a finding. The first ones stay.
const maxFindingTasks = 100

// concern sets the tasks of a finding, and the time at which the first of their slots gets its next task.
func (f *finding) concern(e *explainer, tasks []*store.Task) {
	f.tasks = len(tasks)
	for _, t := range tasks[:min(len(tasks), maxFindingTasks)] {
		f.Tasks = append(f.Tasks, t.ID.Bytes())
		if at := display.NextTaskAt(e.snap, t, func() *reconcile.Preview { return e.preview }); at != 0 && (f.GetUntil() == 0 || at < f.GetUntil()) {
			f.Until = at
		}
	}
}

// networks adds the faults of the container networks on the nodes of tasks, and the nodes that the tasks do not reach.
func (e *explainer) networks(tasks []*store.Task) {
	e.unreachableNodes(tasks)
	e.lostNodes(tasks)
	for _, node := range nodesWithNetworks(e.snap, tasks) {
		e.network(node, withoutPortFaults(e.faults[node]))
	}
}

// network adds faults that a node has found in its container networks, or that it does not answer.
func (e *explainer) network(node id.ID, faults []string) {
	if text := e.silent[node]; text != "" {
		e.add(rankFailing, e.nodeName(node)+": it does not answer the managers", nodefault.DaemonLog, text, nodefault.OnHostNote)
	}
	if len(faults) > 0 {
		e.add(rankDegraded, fmt.Sprintf("%s: its container network has a fault: %s", e.nodeName(node), faults[0]), "ctl node inspect --pretty "+e.nodeRef(node), faults[1:]...)
	}
}

// update adds the state of the update of a service.
func (e *explainer) update(svc *modelv1.Service, tasks []*store.Task) {
	name, u := svc.GetSpec().GetName(), svc.GetUpdate()
	if rollout.Of(svc).AwaitsPromotion {
		e.waitingCanaries(svc, tasks)
		return
	}
	switch u.GetState() {
	case modelv1.UpdateState_UPDATE_STATE_PAUSED, modelv1.UpdateState_UPDATE_STATE_ROLLBACK_PAUSED:
		e.pausedUpdate(svc)
	case modelv1.UpdateState_UPDATE_STATE_UPDATING, modelv1.UpdateState_UPDATE_STATE_ROLLBACK_STARTED:
		e.add(rankWaiting, fmt.Sprintf("%s: %s for %s", name, u.GetMessage(), e.duration(u.GetStartedAt())), "ctl service ps "+name, e.progress(svc, tasks)...)
	case modelv1.UpdateState_UPDATE_STATE_ROLLBACK_COMPLETED:
		e.add(rankNoted, fmt.Sprintf("%s: it was rolled back %s ago", name, e.duration(u.GetCompletedAt())), "ctl service ps --no-trunc "+name,
			e.failureText(e.updateFailure()))
	}
}

// waitingCanaries adds that the update waits for a promotion, with the places of the canaries.
func (e *explainer) waitingCanaries(svc *modelv1.Service, tasks []*store.Task) {
	name := svc.GetSpec().GetName()
	canaries := e.updated(tasks)
	evidence := append([]string{fmt.Sprintf("%d of %d tasks run the new revision", len(canaries), len(tasks))}, e.places(canaries)...)
	e.add(rankWaiting, fmt.Sprintf("%s: its canaries have waited for a promotion for %s", name, e.duration(svc.GetUpdate().GetWaitsSince())), "ctl service promote "+name,
		append(evidence, fmt.Sprintf("ctl service rollback %s returns to the previous revision", name))...)
}

// updated returns those of the tasks that run the target revision of their service.
func (e *explainer) updated(tasks []*store.Task) []*store.Task {
	runs := map[id.ID]bool{}
	for _, s := range e.status.GetSlots() {
		runs[id.Of(s.GetTask())] = s.GetRunning() && !s.GetOutdated()
	}
	return slices.DeleteFunc(slices.Clone(tasks), func(t *store.Task) bool { return !runs[t.ID] })
}

// progress describes how far an update is, and what limits it.
func (e *explainer) progress(svc *modelv1.Service, tasks []*store.Task) (lines []string) {
	if moves := len(svc.GetMoves()); moves > 0 {
		lines = append(lines, fmt.Sprintf("it moves %d of %d tasks", moves, len(tasks)))
	} else {
		done := e.updated(tasks)
		lines = append(lines, fmt.Sprintf("%d of %d tasks run the new revision", len(done), len(tasks)))
	}
	if n := rollout.Of(svc).Canaries; n > 0 {
		lines = append(lines, fmt.Sprintf("it changes at most %d before a promotion", n))
	}
	policy := rollout.Of(svc).Policy
	if n := policy.GetParallelism(); n > 0 {
		lines = append(lines, fmt.Sprintf("it replaces at most %d at the same time", n))
	}
	if svc.GetUpdate().GetProvenAt() == 0 && len(svc.GetMoves()) == 0 {
		lines = append(lines, fmt.Sprintf("it is not complete before a task of the new revision has run for %v", time.Duration(policy.GetMonitor())))
	}
	if next := e.preview.NextStep(id.Of(svc.GetId())); !next.IsZero() {
		lines = append(lines, "the next step is in "+display.Duration(next.Sub(e.snap.Now())))
	}
	return lines
}

// pausedUpdate adds that the update is paused, with the task that failed.
func (e *explainer) pausedUpdate(svc *modelv1.Service) {
	name := svc.GetSpec().GetName()
	evidence := []string{fmt.Sprintf("ctl service update %s continues it", name)}
	if svc.GetPrevious() != 0 && len(svc.GetMoves()) == 0 {
		evidence[0] += fmt.Sprintf(", and ctl service rollback %s returns to the previous revision", name)
	}
	command := "ctl service ps --no-trunc " + name
	if failed := e.updateFailure(); failed != nil {
		evidence = append([]string{e.failureText(failed)}, evidence...)
		command = e.errorCommand(failed)
		if old := e.incumbent(failed); e.serves(old) {
			evidence = append(evidence, fmt.Sprintf("the old task of %s still serves on %s", display.TaskName(e.snap, old), e.nodeName(old.Node)))
		}
		evidence = append(evidence, e.imageHint(failed))
	}
	e.add(rankStopped, name+": "+svc.GetUpdate().GetMessage(), command, evidence...)
}

// updateFailure returns the task for which the update was paused or rolled back, or nil.
func (e *explainer) updateFailure() *store.Task {
	return e.snap.Task(id.Of(e.status.GetUpdateFailure().GetTask()))
}

// failureText returns the name, the node and the error of t, or "" if it is nil.
func (e *explainer) failureText(t *store.Task) string {
	if t == nil {
		return ""
	}
	return fmt.Sprintf("%s on %s: %s", display.TaskName(e.snap, t), e.nodeName(t.Node), errorText(t))
}

// job adds the result of the last run of a job, and the times without a run.
func (e *explainer) job(svc *modelv1.Service) {
	if !servicemode.IsJob(svc.GetSpec()) {
		return
	}
	name, run, job := svc.GetSpec().GetName(), servicemode.LastRun(svc), svc.GetJob()
	next := e.nextRun(svc)
	if schedule := svc.GetSpec().GetSchedule(); schedule != nil {
		if _, err := calendar.Parse(schedule); err != nil { // a former leader had a file for its time zone
			e.add(rankStopped, name+": its schedule starts no runs", "ctl service update --schedule-timezone ZONE "+name, next)
		}
	}
	switch run.GetState() {
	case modelv1.JobRunState_JOB_RUN_STATE_UNSPECIFIED:
		e.add(rankWaiting, name+": it has not run yet", "ctl service inspect --pretty "+name, next)
	case modelv1.JobRunState_JOB_RUN_STATE_FAILED:
		e.add(rankStopped, fmt.Sprintf("%s: run %d failed: %s", name, run.GetNumber(), run.GetMessage()), "ctl service logs --tail 20 "+name, next)
	case modelv1.JobRunState_JOB_RUN_STATE_TIMED_OUT:
		command := "ctl service update --schedule-deadline TIME " + name
		if svc.GetOneOff() != nil {
			command = "ctl service logs --tail 20 " + name
		}
		e.add(rankStopped, fmt.Sprintf("%s: run %d was stopped: %s", name, run.GetNumber(), run.GetMessage()), command, next)
	}
	if run.GetLeftOut() > 0 {
		e.add(rankDegraded, fmt.Sprintf("%s: run %d has left out %s", name, run.GetNumber(), countNodes(run.GetLeftOut())), "ctl service update --force "+name, run.GetLeftOutReasons()...)
	}
	if job.GetSkippedAt() > run.GetStartedAt() {
		e.add(rankDegraded, fmt.Sprintf("%s: no run started at %s: %s", name, formatTime(job.GetSkippedAt()), job.GetSkippedReason()), "ctl service inspect --pretty "+name, next)
	}
}

// completedDespiteFaults adds the first task that has completed although something went wrong in it, such as a killed
// child process. Its result can be incomplete.
func (e *explainer) completedDespiteFaults(tasks []*store.Task) {
	for _, t := range tasks {
		if text := t.Status().GetError(); t.Observed == taskstate.Complete && text != "" {
			e.add(rankDegraded, fmt.Sprintf("%s: it has completed, but %s", display.TaskName(e.snap, t), strings.TrimPrefix(text, "task: ")), e.errorCommand(t))
			return
		}
	}
}

// nextRun returns when the schedule of a job starts the next run, or "" without a schedule.
func (e *explainer) nextRun(svc *modelv1.Service) string {
	if svc.GetSpec().GetSchedule() == nil {
		return ""
	}
	c, err := calendar.Parse(svc.GetSpec().GetSchedule())
	if err != nil {
		return "its schedule cannot be read: " + strings.ReplaceAll(err.Error(), "\n", "; ")
	}
	next := c.Next(time.Now()) // log time can be ahead
	if next.IsZero() {
		return "its schedule has no later time"
	}
	return "next run: " + formatTime(next.UnixNano())
}

// updatesAllSlots reports whether an update without canaries is in progress.
func updatesAllSlots(svc *modelv1.Service) bool {
	return svc.GetUpdate().GetState() == modelv1.UpdateState_UPDATE_STATE_UPDATING && rollout.Of(svc).Canaries == 0
}
