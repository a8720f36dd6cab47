package explain

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/distribution/reference"
	units "github.com/docker/go-units"

	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/containerspec"
	"github.com/skep-project/skep/internal/lazy"
	"github.com/skep-project/skep/internal/nodefault"
	"github.com/skep-project/skep/internal/phrase"
	"github.com/skep-project/skep/internal/servicemode"
	"github.com/skep-project/skep/internal/shell"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/control/lookup"
	"github.com/skep-project/skep/manager/reconcile"
	"github.com/skep-project/skep/manager/schedule"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A reason is why a task does not run. Its text is empty if the task runs.
type reason struct {
	rank     rank
	text     string
	command  string
	evidence []string
	// last is a line that follows the evidence, also that of complete.
	last string
	// complete, if set, adds the command and the evidence. It runs once for all tasks with the same text.
	complete func(*reason)
}

// task adds why a task does not run, why it was started or why it has ended.
func (e *explainer) task(t *store.Task) {
	current := e.currentTasks(e.snap.Service(t.Service))
	if slices.Contains(current, t) {
		e.tasks([]*store.Task{t})
		if len(e.found) == 0 && t.HoldsReplica() {
			e.started(t)
		}
		e.storageFaults([]*store.Task{t})
		e.pluginFault(t)
		e.networks([]*store.Task{t})
		e.unavailablePorts(e.snap.Service(t.Service), []*store.Task{t})
		e.leftData([]*store.Task{t})
		e.misplacedData(e.snap.Service(t.Service), []*store.Task{t})
		return
	}
	next := ""
	for _, o := range current {
		switch {
		case display.SlotOf(o) != display.SlotOf(t):
		case t.HoldsReplica() && e.incumbent(o) == t:
			e.tasks([]*store.Task{t, o})
			return
		case o.CreatedIndex < t.CreatedIndex:
			next = fmt.Sprintf("it has not taken over from %s on %s: %s", o.ID.Short(), e.nodeName(o.Node), taskstate.Name(o.Observed))
		default:
			next = fmt.Sprintf("the task after it is %s on %s: %s", o.ID.Short(), e.nodeName(o.Node), taskstate.Name(o.Observed))
		}
	}
	text := cmp.Or(t.Reason, t.ErrorText(), "it was replaced or is not needed any more")
	if failure := t.ErrorText(); failure != "" && failure != text {
		text += "; its error: " + failure
	}
	e.add(rankNoted, display.TaskName(e.snap, t)+": "+text, "ctl service ps --no-trunc "+shortServiceName(e.snap, t), next)
}

// started adds why a running task has replaced another one.
func (e *explainer) started(t *store.Task) {
	if before, why, command := e.replaced(t); before != nil {
		e.add(rankNoted, fmt.Sprintf("%s: it started %s ago in place of another task: %s", display.TaskName(e.snap, t), e.duration(t.CreatedAt), why), command,
			fmt.Sprintf("that task is %s on %s", before.ID.Short(), e.nodeName(before.Node)))
	}
}

// replaced returns the task that t has replaced, why, and the command that tells more. The task is nil if t is the first of
// its slot, or if the reason is not known any more.
func (e *explainer) replaced(t *store.Task) (before *store.Task, why, command string) {
	before = e.preview.Predecessor(t)
	if before == nil || before.HoldsReplica() || before.Run != t.Run {
		return nil, "", ""
	}
	service := shortServiceName(e.snap, t)
	switch {
	case before.Reason != "" && before.Observed == taskstate.Failed:
		return before, fmt.Sprintf("on %s: %s; %s", e.nodeName(before.Node), before.Reason, errorText(before)), e.errorCommand(before)
	case before.Reason != "":
		return before, before.Reason, "ctl service ps --no-trunc " + service
	case before.Revision != t.Revision:
		return before, "an update changed the service", "ctl audit ls --tail 5 --object " + service
	case before.Observed == taskstate.Failed, before.Observed == taskstate.Rejected, before.Observed == taskstate.Complete:
		return before, errorText(before), e.errorCommand(before)
	}
	return nil, "", ""
}

// reason returns why the current task of a slot does not run.
func (e *explainer) reason(t *store.Task) reason {
	n, node := e.snap.Node(t.Node), e.nodeName(t.Node)
	lost := taskstate.UnknownSince(t.Observed, n.GetStatus())
	switch storage := e.awaitedStorage(t); {
	case t.Terminal(), t.Node.IsZero() && t.Desired > taskstate.Running:
		return e.ended(t)
	case storage != nil && lost == 0:
		return storage.show()
	case t.Node.IsZero():
		return e.pending(t)
	case display.KeptReason(e.snap, t) != "":
		return e.kept(t)
	case lost != 0:
		return reason{rank: rankFailing, text: fmt.Sprintf("no contact with its node %s for %s", node, e.duration(lost)), command: "ctl explain " + e.nodeRef(t.Node),
			evidence: []string{e.successorStart(t, n)}}
	case e.unresponsive(t).text != "":
		return e.unresponsive(t)
	case t.EndedByReboot(display.LastReboot(e.snap, n)):
		return reason{rank: rankFailing, text: fmt.Sprintf("its node %s was restarted, and has not reported its tasks yet", node), command: "ctl explain " + e.nodeRef(t.Node)}
	case e.pulls.Retry(t.Node, t.ID) != "" && nodefault.Restricting(n, nodefault.OnlyTasksWithData) == nil:
		return reason{rank: rankFailing, text: e.pulls.Retry(t.Node, t.ID), command: "ctl service ps --no-trunc " + shortServiceName(e.snap, t), evidence: []string{"on " + node}}
	case t.Desired > taskstate.Running:
		return reason{rank: rankWaiting, text: fmt.Sprintf("its last task has been stopping on %s for %s", node, e.duration(t.DesiredAt)), command: "ctl explain " + e.nodeRef(t.Node)}
	case t.Held() && t.Observed == taskstate.Ready:
		return e.prepared(t)
	case e.certificateFault(t).text != "":
		return e.certificateFault(t)
	case e.onlyLoopback(t).text != "":
		return e.onlyLoopback(t)
	case t.Withdrawn():
		return e.withdrawn(t)
	case t.Observed < taskstate.Running:
		return e.starting(t)
	case e.unreachable(t).text != "":
		return e.unreachable(t)
	}
	if count, last := e.preview.Failures(t); count > 0 && last.CreatedIndex < t.CreatedIndex { // a later one is a successor
		command := e.errorCommand(last)
		if last.Revision != t.Revision { // an update or rollback has already corrected the service
			command = "ctl service ps --no-trunc " + shortServiceName(e.snap, t)
		}
		return reason{rank: rankNoted, text: "it runs, after " + countFailures(count) + ": " + errorText(last), command: command}
	}
	return reason{}
}

// onlyLoopback explains a task that answers only on loopback, if that keeps the task from running or the
// port is published. Otherwise the text is empty, because the port may be meant only for the probe.
func (e *explainer) onlyLoopback(t *store.Task) reason {
	if t.ProbeAnswer() != modelv1.ProbeAnswer_PROBE_ANSWER_LOOPBACK {
		return reason{}
	}
	template, service := e.snap.Revision(t.Service, t.Revision).GetTemplate(), shortServiceName(e.snap, t)
	r := reason{rank: rankFailing, command: "ctl service inspect --pretty " + service, evidence: []string{
		"change the arguments, variables or configuration of the program, so that it listens on 0.0.0.0 instead of 127.0.0.1 or localhost",
	}}
	if t.Observed < taskstate.Running {
		r.text = fmt.Sprintf("port %d answers only on loopback, but clients could reach it before this update", template.GetContainer().GetHealth().GetProbe().GetPort())
		r.evidence = append(r.evidence, "if clients do not need the port: ctl service update --health-allow-loopback "+service)
		return r
	}
	if ports := containerspec.WatchedPorts(e.snap.Service(t.Service).GetSpec().GetPorts(), template); len(ports) > 0 {
		r.text = containerspec.DescribeOnlyLoopback(ports)
		return r
	}
	return reason{}
}

// successorStart returns when the slot of a task on a lost node gets its next task.
func (e *explainer) successorStart(t *store.Task, n *modelv1.Node) string {
	if volume := reconcile.HoldingVolume(e.snap, t); volume != "" {
		return fmt.Sprintf("volume %s is on that node, so the managers do not replace the task", volume)
	}
	if reconcile.KeptWithoutData(e.snap, t, e.snap.Now()) {
		return "the container may still run, so the managers keep the task until there is a better one"
	}
	if !e.snap.MayRun(t) { // the service is not exclusive, or the container has surely ended
		return nodefault.LeaseLeft(n, clusterspec.Lease(e.snap.Cluster().GetSpec()), e.snap.Now())
	}
	return fmt.Sprintf("%s is exclusive: its next task starts when the container there has surely ended, %s at the earliest", shortServiceName(e.snap, t), display.SuccessorDue(e.snap, n))
}

// countFailures returns "2 failures in the last minutes".
func countFailures(count int) string {
	if count == 1 {
		return "a failure in the last minutes"
	}
	return fmt.Sprintf("%d failures in the last minutes", count)
}

// ended explains the end of a task that has no successor yet. The result is empty if the task was to end.
func (e *explainer) ended(t *store.Task) reason {
	svc := e.snap.Service(t.Service)
	if t.Desired > taskstate.Running || t.Observed == taskstate.Complete && servicemode.IsJob(svc.GetSpec()) {
		return reason{}
	}
	at, again := e.preview.Restart(t)
	next := noRestart(svc)
	if again {
		next = "the next task starts in " + display.Duration(at.Sub(e.snap.Now()))
		if refusal := display.OwnNodeRefusal(e.snap, t); refusal != "" {
			next = fmt.Sprintf("no next task starts while %s %s", e.nodeName(t.Node), refusal)
		}
	}
	if t.Observed == taskstate.Complete {
		if again { // the program of a service must not end, so this is a fault, although the program reports none
			return endsAgain(t, next)
		}
		return reason{rank: rankNoted, text: "it has completed", command: "ctl service update --force " + svc.GetSpec().GetName(), evidence: []string{next}}
	}
	return e.failed(t, next, again)
}

// failed explains a task that has failed. next says what follows, and again is true if that is another task.
func (e *explainer) failed(t *store.Task, next string, again bool) reason {
	r := reason{rank: rankFailing, text: errorText(t), command: e.errorCommand(t), evidence: []string{"on " + e.nodeName(t.Node), next}, last: e.imageHint(t)}
	if count, _ := e.preview.Failures(t); count > 1 {
		r.evidence = append(r.evidence, "its slot has had "+countFailures(count))
		if again {
			r.text += ", again and again"
		}
	}
	return r
}

// endsAgain explains a task that has completed, although its service is no job. next says what follows.
func endsAgain(t *store.Task, next string) reason {
	return reason{rank: rankFailing, text: "its program has ended, and the service starts it again and again", command: "ctl service logs --tail 20 " + t.ID.Short(),
		evidence: []string{next, "a program that is to end needs a job: ctl service create --mode replicated-job"}}
}

// loop explains a task that is being started after tasks of the same revision have ended again and again. The text is the one from
// before the start, because the start is a part of the loop. It is empty if there is no loop.
func (e *explainer) loop(t *store.Task) reason {
	before := e.preview.Predecessor(t)
	if before == nil || !e.preview.InCrashLoop(t, before) {
		return reason{}
	}
	next := fmt.Sprintf("the next task has been starting on %s for %s", e.nodeName(t.Node), e.duration(t.CreatedAt))
	if before.Observed == taskstate.Complete {
		return endsAgain(before, next)
	}
	return e.failed(before, next, true)
}

// noRestart explains why the restart policy of a service starts no other task.
func noRestart(svc *modelv1.Service) string {
	if svc.GetOneOff() != nil {
		return "a one-off job gets no second task"
	}
	again := ", so it starts no other task: ctl service update --force " + svc.GetSpec().GetName() + " does"
	if policy := svc.GetSpec().GetRestart(); policy.GetMaxAttempts() > 0 && policy.GetCondition() != modelv1.RestartCondition_RESTART_CONDITION_NONE {
		restarts := "1 restart"
		if n := policy.GetMaxAttempts(); n > 1 {
			restarts = fmt.Sprintf("%d restarts", n)
		}
		return "its restart policy allows " + restarts + again
	}
	return "its restart policy allows no restart" + again
}

// errorText returns why a task has failed, for example "task: non-zero exit (1)".
func errorText(t *store.Task) string {
	return cmp.Or(t.ErrorText(), t.Readiness().GetReason(), "its state is "+taskstate.Name(t.Observed))
}

// errorCommand returns the command for the error of a task. The agent reports errors as text.
func (e *explainer) errorCommand(t *store.Task) string {
	name, text := e.snap.Service(t.Service).GetSpec().GetName(), t.ErrorText()
	switch rejected := t.Observed == taskstate.Rejected; {
	case rejected && strings.Contains(text, "/hosts.toml"): // plain HTTP, a private CA, or a fault in the file
		return "vi /etc/containerd/certs.d/REGISTRY/hosts.toml"
	case rejected && phrase.IsRefusedPull(text):
		return "ctl service update --with-registry-auth " + name
	case rejected && phrase.NamesImage(text):
		if image := e.missingDigest(t); image != nil {
			return "ctl service update --image " + shell.Quote(display.ImageTag(image)) + " " + name
		}
		return "ctl service update --image IMAGE " + name
	case rejected:
		return "ctl service inspect --pretty " + name
	case phrase.IsOutOfMemory(text):
		return "ctl service update --limit-memory SIZE " + name
	}
	return "ctl service logs --tail 20 " + t.ID.Short()
}

// missingDigest returns the image of t if t was rejected because the registry does not have its digest. It returns nil for an image
// from an archive, and if the service has another image by now, because resolving the tag again would be wrong then.
func (e *explainer) missingDigest(t *store.Task) reference.Canonical {
	if t.Observed != taskstate.Rejected || !phrase.IsMissingImage(t.ErrorText()) {
		return nil
	}
	svc := e.snap.Service(t.Service)
	images := lookup.Images(e.snap, svc, []uint64{t.Revision, svc.GetTarget()})
	if len(images) != 1 {
		return nil
	}
	if pinned, is := images[0].(reference.Canonical); is && !lookup.IsLoaded(e.snap, pinned) {
		return pinned
	}
	return nil
}

// imageHint returns why the registry can lack the image for which t was rejected, or how to run an image that is in no registry.
// For other tasks, it returns "".
func (e *explainer) imageHint(t *store.Task) string {
	if e.missingDigest(t) != nil {
		return "the service pins this digest, and " + display.DeletedDigest
	}
	if text := t.ErrorText(); t.Observed != taskstate.Rejected || !phrase.IsRegistryError(text) || phrase.IsUnusableImage(text) {
		return ""
	}
	return "if the image is in no registry, ctl image load FILE gives it to the nodes"
}

// starting explains a task that its node has not started yet. If the task before it failed, it probably fails for the same
// reason.
func (e *explainer) starting(t *store.Task) reason {
	r := e.startingStep(t)
	if loop := e.loop(t); loop.text != "" && r.rank == rankWaiting { // a fault of the node comes first
		return loop
	}
	if _, last := e.preview.Failures(t); last != nil {
		r.evidence = append(r.evidence, "the last task in its slot failed: "+errorText(last))
	} else if before, why, _ := e.replaced(t); before != nil {
		r.evidence = append(r.evidence, fmt.Sprintf("it was created in place of another task: %s (%s on %s)", why, before.ID.Short(), e.nodeName(before.Node)))
	}
	return r
}

func (e *explainer) startingStep(t *store.Task) reason {
	n, node, since := e.snap.Node(t.Node), e.nodeName(t.Node), e.duration(max(t.ObservedAt, t.CreatedAt))
	tpl := e.snap.Revision(t.Service, t.Revision).GetTemplate().GetContainer()
	switch fault := nodefault.Restricting(n, nodefault.OnlyTasksWithData); {
	case fault != nil: // such as a runtime that does not answer
		return reason{rank: rankFailing, text: fmt.Sprintf("%s has not started it for %s, because it %s", node, since, fault.Refusal.One), command: "ctl explain " + e.nodeRef(t.Node)}
	case t.Observed < taskstate.Preparing:
		return reason{rank: rankWaiting, text: fmt.Sprintf("%s got it %s ago, but has not begun to prepare it", node, since), command: "ctl explain " + e.nodeRef(t.Node)}
	case t.Observed == taskstate.Preparing:
		r := reason{rank: rankWaiting, text: fmt.Sprintf("%s has been preparing its container for %s", node, since), command: "ctl service ps " + shortServiceName(e.snap, t)}
		if p := e.pulls.Image(t.Node, tpl.GetImage()); p != nil {
			r.evidence = []string{fmt.Sprintf("image %s: %s of %s received", tpl.GetImage(), units.HumanSize(float64(p.GetReceived())), units.HumanSize(float64(p.GetTotal())))}
		}
		return r
	}
	check := "it has the health check of its image, if there is one"
	if own := containerspec.DescribeCheck(tpl.GetHealth()); own != "" {
		check = phrase.HealthCommand.With(own)
	}
	r := reason{rank: rankWaiting, text: fmt.Sprintf("it started on %s %s ago, but is not healthy yet", node, since), command: "ctl service logs --tail 20 " + t.ID.Short(), evidence: []string{check}}
	if probe := tpl.GetHealth().GetProbe(); probe != nil { // the program cannot log a connection to another port
		r.evidence = append(r.evidence, "to see what the probe gets, forward its port and connect to it, for example with curl")
		r.command = fmt.Sprintf("ctl port-forward %s 0:%d", t.ID.Short(), probe.GetPort())
	}
	return r
}

func shortServiceName(snap *store.Snapshot, t *store.Task) string {
	return snap.Service(t.Service).GetSpec().GetName()
}

// pending explains a task without a node.
func (e *explainer) pending(t *store.Task) reason {
	service := shortServiceName(e.snap, t)
	text := cmp.Or(display.Task(e.snap, t).GetTask().GetReason(), "the managers have not chosen a node yet")
	if command := phrase.FindPinCommand(text); command != "" { // an operator must decide
		return reason{rank: rankFailing, text: text, command: command}
	}
	if phrase.IsNoFreeAddress(text) && t.Held() && e.incumbent(t).HoldsReplica() {
		command, evidence := withoutPreparation(e.snap.Service(t.Service))
		return reason{rank: rankFailing, text: text, command: command, evidence: []string{evidence}}
	}
	return reason{rank: rankFailing, text: text, command: "ctl service ps --no-trunc " + service, complete: func(r *reason) {
		if e.awaitedRemoval(t, r) {
			return
		}
		revision := t.Revision
		if svc := e.snap.Service(t.Service); revision != svc.GetTarget() && updatesAllSlots(svc) && !display.IsSuccessor(t) {
			revision, r.last = svc.GetTarget(), "the update replaces it when a node can take the new version"
		}
		refusals, all := e.preview.Refusals(t.Service, revision, t.Slot)
		if !all {
			return // it waits for something else, such as an address or the end of another task
		}
		r.command, r.evidence = e.remedy(service, refusals), RefusalLines(refusals)
		e.storageRemedy(t, refusals, r)
		e.volumeRemedy(t, refusals, r)
		if old := cmp.Or(e.incumbent(t), e.preview.Predecessor(t)); !t.Held() && old.HoldsReplica() && slices.ContainsFunc(refusals, func(f reconcile.Refusal) bool { return f.Node == old.Node && f.LacksResources }) {
			r.command = "ctl service update --update-order stop-first " + service
			r.evidence = append(r.evidence, fmt.Sprintf("the task that it replaces runs on %s until then, and could make room", e.nodeName(old.Node)))
		}
	}}
}

// RefusalLines returns "dev01 is drained" for each of the first nodes, the easiest to correct first.
func RefusalLines(refusals []reconcile.Refusal) (lines []string) {
	for _, r := range byRemedy(refusals)[:min(len(refusals), display.MaxNames)] {
		lines = append(lines, r.Name+" "+r.Reason)
	}
	if more := len(refusals) - display.MaxNames; more > 0 {
		lines = append(lines, fmt.Sprintf("%d more nodes", more))
	}
	return lines
}

// remedies lists the causes for which a node gets no task, the easiest to correct first.
var remedies = []schedule.Cause{
	schedule.Unreachable, // the task fits on that node
	schedule.Drained, schedule.Paused, schedule.Faulty, schedule.NoNetworks, schedule.NoUserns, schedule.NoMemoryLimits, schedule.NoEncryption, schedule.NoIPv4,
	schedule.LacksMemory, schedule.LacksCPU, schedule.LacksGeneric, schedule.PortInUse, schedule.ReplicaLimit,
	schedule.VolumeUnavailable, schedule.NoDriver, schedule.VolumeLimit,
	schedule.Disconnected, schedule.ShuttingDown, schedule.Down, schedule.Blocked, schedule.OldVersion, schedule.Unreadable,
	schedule.ViolatedConstraint, schedule.OtherPlatform, schedule.NoDevice, schedule.OtherTopology, // the task is meant for the other nodes, if there are any
	schedule.OtherVolume, schedule.VolumeInUse, // then another node has the volume, and its refusal counts
}

// byRemedy returns the refusals, the easiest to correct first.
func byRemedy(refusals []reconcile.Refusal) []reconcile.Refusal {
	return slices.SortedStableFunc(slices.Values(refusals), func(a, b reconcile.Refusal) int {
		return cmp.Compare(slices.Index(remedies, a.Cause), slices.Index(remedies, b.Cause))
	})
}

// remedy returns the command for the refusal that is the easiest to correct.
func (e *explainer) remedy(service string, refusals []reconcile.Refusal) string {
	if len(refusals) == 0 {
		return "ctl service ps --no-trunc " + service
	}
	r := byRemedy(refusals)[0]
	node := e.nodeRef(r.Node)
	switch r.Cause {
	case schedule.Drained, schedule.Paused:
		return "ctl node update --availability active " + node
	case schedule.ViolatedConstraint:
		return cmp.Or(e.labelCommand(refusals), e.renameCommand(refusals), "ctl node inspect --pretty "+node)
	case schedule.NoDevice, schedule.OtherPlatform:
		return "ctl node inspect --pretty " + node
	case schedule.LacksMemory:
		return "ctl service update --reserve-memory SIZE " + service
	case schedule.LacksCPU:
		return "ctl service update --reserve-cpu NUMBER " + service
	case schedule.LacksGeneric:
		return "ctl service update --generic-resource-add KIND=NUMBER " + service
	case schedule.PortInUse:
		return "ctl node ps " + node
	case schedule.ReplicaLimit:
		return "ctl service update --replicas-max-per-node NUMBER " + service
	case schedule.Unreadable, schedule.OtherVolume, schedule.VolumeInUse:
		return "ctl service inspect --pretty " + service
	}
	return "ctl explain " + node
}

// renameCommand returns the command that explains a rename for which a constraint on the host name may wait, or "".
func (e *explainer) renameCommand(refusals []reconcile.Refusal) string {
	for _, r := range refusals {
		if strings.Contains(r.Reason, "node.hostname") && nodefault.Has(e.snap.Node(r.Node), nodefault.HostRenamed) {
			return "ctl explain " + e.nodeRef(r.Node)
		}
	}
	return ""
}

// plainLabel matches labels that a shell passes on unchanged. A user chooses them, and an admin copies the command.
var plainLabel = lazy.Regexp(`^\w[\w./:@+-]*=[\w./:@+-]+$`)

// labelCommand returns the command that adds the fewest labels with which a node gets the task, or "" if labels do not help.
// If they help on several nodes, only the operator knows of which one they are true.
func (e *explainer) labelCommand(refusals []reconcile.Refusal) string {
	var labels []string
	node := ""
	for _, r := range refusals {
		switch {
		case len(r.MissingLabels) == 0 || slices.ContainsFunc(r.MissingLabels, func(l string) bool { return !plainLabel().MatchString(l) }):
		case labels == nil || len(r.MissingLabels) < len(labels):
			labels, node = r.MissingLabels, e.nodeRef(r.Node)
		case slices.Equal(r.MissingLabels, labels):
			node = "NODE"
		}
	}
	if labels == nil {
		return ""
	}
	return "ctl node update --label-add " + strings.Join(labels, " --label-add ") + " " + node
}
