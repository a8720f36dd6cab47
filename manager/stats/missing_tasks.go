package stats

import (
	"cmp"
	"slices"
	"time"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/sickness"
	"github.com/skep-project/skep/internal/slot"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/schedule"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// maxLoopRun is the time after which a task counts as serving, although its slot is in a crash loop. It is below the minute
// for which the alert SkepServiceDown waits, so that a task that has recovered does not raise the alert.
const maxLoopRun = 30 * time.Second

// missingTasks returns how many tasks each service lacks, by its name. It leaves out jobs, whose tasks are meant to end, and
// services that lack none. down has a 1 for each service that needs tasks and has no running one, apart from those that run for a
// moment in a crash loop. lost has the ids of the lost nodes, whose tasks do not count as running. Neither do withdrawn tasks.
func missingTasks(snap *store.Snapshot, lost map[string]bool) (missing, down map[string]int) {
	missing, down = map[string]int{}, map[string]int{}
	for svc := range snap.Services() {
		n, running := missingTasksOf(snap, svc, lost)
		if needed := n + len(running); needed <= 0 || svc.GetRemoving() {
			continue
		}
		if n > 0 {
			missing[svc.GetSpec().GetName()] = n
		}
		if !slices.ContainsFunc(running, func(t *store.Task) bool { return !runsBetweenCrashes(snap, svc, t) }) {
			down[svc.GetSpec().GetName()] = 1
		}
	}
	return missing, down
}

// runsBetweenCrashes reports whether the running task t has only just started, and is the latest attempt of a crash loop.
func runsBetweenCrashes(snap *store.Snapshot, svc *modelv1.Service, t *store.Task) bool {
	now := snap.Now().UnixNano()
	if now-cmp.Or(t.RanAt, t.ObservedAt) >= int64(maxLoopRun) {
		return false
	}
	var tasks []*store.Task
	if svc.GetSpec().GetGlobal() != nil { // each node is a slot
		tasks = slices.DeleteFunc(slices.Collect(snap.TasksByNode(t.Node)), func(o *store.Task) bool { return o.Service != t.Service })
	} else {
		tasks = slices.Collect(snap.TasksBySlot(t.Service, t.Slot))
	}
	slices.SortStableFunc(tasks, func(a, b *store.Task) int { return cmp.Compare(a.CreatedIndex, b.CreatedIndex) })
	view, at := slot.ViewOf(svc.GetSpec().GetRestart(), tasks, (*store.Task).InSlot), slices.Index(tasks, t)
	return at > 0 && view.InCrashLoop(t, tasks[at-1], now)
}

// missingTasksOf returns how many tasks a service lacks, and the running tasks. A global service has at most one for each node.
func missingTasksOf(snap *store.Snapshot, svc *modelv1.Service, lost map[string]bool) (missing int, running []*store.Task) {
	tasks := snap.TasksByService(id.ID(svc.GetId()))
	runs := func(t *store.Task) bool {
		return t.Available() && !lost[string(t.Node[:])] &&
			!sickness.OfTask(snap.Node(t.Node).GetStatus(), t.ID).GetProgramEnded()
	}
	if svc.GetSpec().GetGlobal() == nil {
		for t := range tasks {
			if runs(t) {
				running = append(running, t)
			}
		}
		return int(svc.GetSpec().GetReplicated().GetReplicas()) - len(running), running
	}
	// A task that has ended keeps its desired state until it is replaced, so it names a node that needs one.
	served := map[id.ID]bool{}
	for t := range tasks {
		down := snap.Node(t.Node).GetStatus().GetState() == modelv1.NodeState_NODE_STATE_DOWN // its task is kept
		if t.Desired <= taskstate.Running && (!down || t.Terminal()) {
			if !served[t.Node] && runs(t) {
				running = append(running, t)
			}
			served[t.Node] = served[t.Node] || runs(t)
		}
	}
	return nodesWithoutTask(snap, svc, served) + len(served) - len(running), running
}

// nodesWithoutTask counts the nodes in service that satisfy the constraints of a global service and are no key of served.
func nodesWithoutTask(snap *store.Snapshot, svc *modelv1.Service, served map[id.ID]bool) (count int) {
	service := id.ID(svc.GetId())
	g, _ := schedule.GroupOf(service, snap.Revision(service, svc.GetTarget()), snap.TeamOfService(service)) // with an unreadable placement, more nodes count
	for n := range snap.Nodes() {
		if _, hasTask := served[id.ID(n.GetId())]; !hasTask && isInService(n) && g.ViolatedConstraint(new(schedule.NodeOf(n))) == "" {
			count++
		}
	}
	return count
}

// isInService reports whether n is an active member that is not lost.
func isInService(n *modelv1.Node) bool {
	a := n.GetSpec().GetAvailability()
	return a != modelv1.Availability_AVAILABILITY_PAUSE && a != modelv1.Availability_AVAILABILITY_DRAIN &&
		n.GetMembership() != modelv1.Membership_MEMBERSHIP_PENDING && n.GetStatus().GetLostSince() == 0
}
