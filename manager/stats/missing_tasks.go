package stats

import (
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/sickness"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/schedule"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// missingTasks returns how many tasks each service lacks, by its name. It leaves out jobs, whose tasks are meant to end, and
// services that lack none. down has a 1 for each of these services that has no running task at all. lost has the ids of the lost
// nodes, whose tasks do not count as running.
func missingTasks(snap *store.Snapshot, lost map[string]bool) (missing, down map[string]int) {
	missing, down = map[string]int{}, map[string]int{}
	for svc := range snap.Services() {
		n, running := missingTasksOf(snap, svc, lost)
		if n <= 0 || svc.GetRemoving() {
			continue
		}
		missing[svc.GetSpec().GetName()] = n
		if running == 0 {
			down[svc.GetSpec().GetName()] = 1
		}
	}
	return missing, down
}

func missingTasksOf(snap *store.Snapshot, svc *modelv1.Service, lost map[string]bool) (missing, running int) {
	tasks := snap.TasksByService(id.ID(svc.GetId()))
	runs := func(t *store.Task) bool {
		return t.HoldsReplica() && t.Observed == taskstate.Running && !lost[string(t.Node[:])] &&
			!sickness.OfTask(snap.Node(t.Node).GetStatus(), t.ID).GetProgramEnded()
	}
	if svc.GetSpec().GetGlobal() == nil {
		for t := range tasks {
			if runs(t) {
				running++
			}
		}
		return int(svc.GetSpec().GetReplicated().GetReplicas()) - running, running
	}
	// A task that has ended keeps its desired state until it is replaced, so it names a node that needs one.
	served := map[id.ID]bool{}
	for t := range tasks {
		down := snap.Node(t.Node).GetStatus().GetState() == modelv1.NodeState_NODE_STATE_DOWN // a node plugin stays there
		if t.Desired <= taskstate.Running && (!down || t.Terminal()) {
			served[t.Node] = served[t.Node] || runs(t)
		}
	}
	for _, isServed := range served {
		if isServed {
			running++
		}
	}
	return nodesWithoutTask(snap, svc, served) + len(served) - running, running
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
