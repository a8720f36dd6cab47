package explain

import (
	"cmp"
	"fmt"
	"iter"
	"math"
	"slices"
	"time"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/nodefault"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/control/lookup"
	"github.com/skep-project/skep/manager/keys/rootca"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// node adds the reasons why a node is down, gets no tasks or has another fault. manager is its state as a
// manager, nil for a worker.
func (e *explainer) node(n *modelv1.Node, manager *controlv1.ManagerStatus) {
	x := id.Of(n.GetId())
	name, ref := display.NodeName(n), e.nodeRef(x)
	e.logSpace(n)
	e.nodeFaults(n, manager)
	if n.GetMembership() == modelv1.Membership_MEMBERSHIP_PENDING {
		return
	}
	switch n.GetSpec().GetAvailability() {
	case modelv1.Availability_AVAILABILITY_PAUSE:
		e.add(rankStopped, name+": it gets no new tasks, because it is paused", "ctl node update --availability active "+ref, whoChanged(ref))
	case modelv1.Availability_AVAILABILITY_DRAIN:
		e.add(rankStopped, name+": it gets no tasks, because it is drained", "ctl node update --availability active "+ref, whoChanged(ref))
	}
	e.leavingTasks(n)
	e.blockedTasks(e.snap.TasksByNode(x))
	e.nodeStorage(n)
	e.network(x, slices.DeleteFunc(slices.Clone(e.faults[x]), isClosedPort)) // the node has a fault for these
	if reason := rootca.WaitsFor(e.snap.Cluster().GetRoot(), n); reason != "" {
		e.add(rankWaiting, name+": the rotation of the root CA waits for it", "ctl swarm ca", reason, "the previous root stays trusted until the node renews its certificate or is removed")
	}
	e.withoutTasks(n)
	e.heldAddresses(n)
}

// faultRanks orders the faults of a node among the other findings.
var faultRanks = map[nodefault.Severity]rank{nodefault.Critical: rankStopped, nodefault.Warning: rankFailing, nodefault.Info: rankWaiting}

// nodeFaults adds the faults of a node, with the evidence that only a manager has.
func (e *explainer) nodeFaults(n *modelv1.Node, manager *controlv1.ManagerStatus) {
	x := id.Of(n.GetId())
	for _, f := range nodefault.Of(nodefault.Input{Node: n, Manager: manager, Ref: e.nodeRef(x), Swarm: display.FaultContext(e.snap)}) {
		r := faultRanks[f.Severity]
		if f.Contact || f.Code == nodefault.AwaitsApproval { // the node can do nothing else before these end
			r = rankStopped
		}
		switch f.Code {
		case nodefault.TasksUnresponsive:
			f.Evidence = append(e.unresponsiveTasks(n), f.Evidence...)
		case nodefault.DiskPressure:
			command, largest := e.fullDisk(x)
			f.Command, f.Evidence, f.OnHost = command, append(f.Evidence, largest...), false // fullDisk says where to run the command
		}
		e.add(r, f.Sentence(), f.Command, f.Notes()...)
	}
}

// leavingTasks adds the tasks that must leave a node, and their deadline.
func (e *explainer) leavingTasks(n *modelv1.Node) {
	evictions := display.NewEvictions(e.snap)
	tasks := slices.DeleteFunc(slices.Collect(e.snap.TasksByNode(id.Of(n.GetId()))), func(t *store.Task) bool { return !evictions.MustLeave(t) })
	if len(tasks) == 0 || lookup.IsDown(n) {
		return
	}
	slices.SortFunc(tasks, func(a, b *store.Task) int {
		return cmp.Compare(display.TaskName(e.snap, a), display.TaskName(e.snap, b))
	})
	command, deadline := "ctl node ps "+e.nodeRef(id.Of(n.GetId())), "all of them are being stopped"
	if i, left := slices.IndexFunc(tasks, (*store.Task).HoldsReplica), n.GetLeaveBy()-e.snap.Now().UnixNano(); i >= 0 && left > 0 {
		service := e.snap.Service(tasks[i].Service).GetSpec().GetName()
		command, deadline = "ctl explain "+service, "they wait for their successors without a deadline"
		if n.GetLeaveBy() != math.MaxInt64 {
			deadline = fmt.Sprintf("they wait for their successors until %s, for %v more", formatTime(n.GetLeaveBy()), time.Duration(left).Round(time.Second))
		}
	} else if slices.ContainsFunc(tasks, func(t *store.Task) bool { return e.preview.Blocked(t) != "" }) {
		deadline = "the deadline has passed"
	}
	e.add(rankWaiting, fmt.Sprintf("%s: these tasks must leave it: %s", display.NodeName(n), display.TaskNames(e.snap, tasks)), command, deadline)
}

// whoChanged returns the command for the changes of an object. The audit trail needs a permission of its own.
func whoChanged(ref string) string {
	return "ctl audit ls --tail 5 --object " + ref + " shows who changed it"
}

// withoutTasks adds why a usable node has no tasks, although others have some.
func (e *explainer) withoutTasks(n *modelv1.Node) {
	if len(e.found) > 0 || hasReplica(e.snap.TasksByNode(id.Of(n.GetId()))) || !hasReplica(e.snap.Tasks()) {
		return
	}
	e.add(rankNoted, display.NodeName(n)+": it has no tasks, because those that run stay where they are", "ctl service balance --dry-run")
}

// hasReplica reports whether one of the tasks should run, and has a node.
func hasReplica(tasks iter.Seq[*store.Task]) bool {
	for t := range tasks {
		if t.HoldsReplica() && !t.Node.IsZero() {
			return true
		}
	}
	return false
}
