package explain

import (
	"cmp"
	"fmt"
	"iter"
	"math"
	"net"
	"slices"
	"time"

	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/sickness"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/control/lookup"
	"github.com/skep-project/skep/manager/keys/rootca"
	"github.com/skep-project/skep/manager/schedule"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// daemonLog is the command that shows why a daemon does not work, on the host itself.
const daemonLog = "journalctl -u skep -n 50"

// node adds the reasons why a node is down, gets no tasks or has another fault. manager is its state as a
// manager, nil for a worker.
func (e *explainer) node(n *modelv1.Node, manager *controlv1.ManagerStatus) {
	x := idOf(n.GetId())
	name, ref := display.NodeName(n), e.nodeRef(x)
	if display.Membership(n) == modelv1.Membership_MEMBERSHIP_PENDING {
		e.add(rankStopped, name+": it waits for an operator", "ctl node accept "+ref, n.GetWait().GetReason())
		if n.GetMembership() == modelv1.Membership_MEMBERSHIP_PENDING {
			return
		}
	}
	e.certificate(n)
	e.contact(n)
	e.logSpace(n)
	e.unresponsiveTasks(n)
	e.conditions(n)
	switch n.GetSpec().GetAvailability() {
	case modelv1.Availability_AVAILABILITY_PAUSE:
		e.add(rankStopped, name+": it gets no new tasks, because it is paused", "ctl node update --availability active "+ref, whoChanged(ref))
	case modelv1.Availability_AVAILABILITY_DRAIN:
		e.add(rankStopped, name+": it gets no tasks, because it is drained", "ctl node update --availability active "+ref, whoChanged(ref))
	}
	e.leavingTasks(n)
	e.nodeStorage(n)
	if status := n.GetStatus(); len(status.GetTwinBoot()) > 0 {
		e.add(rankStopped, name+": it gets no new tasks, because another machine uses its identity", "ctl node inspect --pretty "+ref,
			"the other machine has connected from "+status.GetTwinAddress())
	}
	if text := n.GetDescription().GetNetworkFault(); text != "" {
		e.add(rankFailing, name+": it gets no tasks with networks: "+text, "ctl node inspect --pretty "+ref)
	}
	e.network(x, e.faults[x])
	e.manager(n, manager)
	if ahead := n.GetStatus().GetClockAhead(); ahead != 0 {
		e.add(rankDegraded, fmt.Sprintf("%s: its clock is %s the swarm's clock", name, rpc.FormatClockDifference(time.Duration(ahead))), "timedatectl", onMachine)
	}
	if has, needs := featurelevel.OfNode(n.GetDescription()), e.snap.FeatureLevel(); has < needs {
		e.add(rankDegraded, fmt.Sprintf("%s: it runs an older version, and gets no tasks that need feature level %d", name, needs), "ctl node ls",
			"version "+n.GetDescription().GetVersion())
	}
	if reason := rootca.WaitsFor(e.snap.Cluster().GetRoot(), n); reason != "" {
		e.add(rankWaiting, name+": the rotation of the root CA waits for it", "ctl swarm ca", reason, "the previous root stays trusted until the node renews its certificate or is removed")
	}
	e.withoutTasks(n)
	e.heldAddresses(n)
}

// leavingTasks adds the tasks that must leave a node, and their deadline.
func (e *explainer) leavingTasks(n *modelv1.Node) {
	evictions := display.NewEvictions(e.snap)
	tasks := slices.DeleteFunc(slices.Collect(e.snap.TasksByNode(idOf(n.GetId()))), func(t *store.Task) bool { return !evictions.MustLeave(t) })
	if len(tasks) == 0 || lookup.IsDown(n) {
		return
	}
	slices.SortFunc(tasks, func(a, b *store.Task) int {
		return cmp.Compare(display.TaskName(e.snap, a), display.TaskName(e.snap, b))
	})
	command, deadline := "ctl node ps "+e.nodeRef(idOf(n.GetId())), "all of them are being stopped"
	if i, left := slices.IndexFunc(tasks, (*store.Task).HoldsReplica), n.GetLeaveBy()-e.snap.Now().UnixNano(); i >= 0 && left > 0 {
		service := e.snap.Service(tasks[i].Service).GetSpec().GetName()
		command, deadline = "ctl explain "+service, "they wait for their successors without a deadline"
		if n.GetLeaveBy() != math.MaxInt64 {
			deadline = fmt.Sprintf("they wait for their successors until %s, for %v more", formatTime(n.GetLeaveBy()), time.Duration(left).Round(time.Second))
		}
	}
	e.add(rankWaiting, fmt.Sprintf("%s: these tasks must leave it: %s", display.NodeName(n), display.TaskNames(e.snap, tasks)), command, deadline)
}

// onMachine is the evidence for a command that works only on the machine of the node.
const onMachine = "run the command on the machine"

// whoChanged returns the command for the changes of an object. The audit trail needs a permission of its own.
func whoChanged(ref string) string {
	return "ctl audit ls --tail 5 --object " + ref + " shows who changed it"
}

// certificate adds that the managers do not accept the certificate of a node.
func (e *explainer) certificate(n *modelv1.Node) {
	name, current := display.NodeName(n), n.GetCurrent()
	switch {
	case current == nil, n.GetWait() != nil: // it waits for an operator
	case current.GetGeneration() <= n.GetRevoked():
		e.add(rankStopped, name+": its certificates are revoked, and it has not requested a new one", daemonLog, onMachine)
	case current.GetNotAfter() != 0 && current.GetNotAfter() < e.snap.Now().UnixNano():
		e.add(rankStopped, fmt.Sprintf("%s: its certificate expired %s ago", name, e.duration(current.GetNotAfter())), daemonLog,
			onMachine, "its daemon can renew the certificate within the time of ctl swarm update --expired-grace")
	}
}

// withoutTasks adds why a usable node has no tasks, although others have some.
func (e *explainer) withoutTasks(n *modelv1.Node) {
	if len(e.found) > 0 || hasReplica(e.snap.TasksByNode(idOf(n.GetId()))) || !hasReplica(e.snap.Tasks()) {
		return
	}
	e.add(rankNoted, display.NodeName(n)+": it has no tasks, because those that run stay where they are", "ctl service balance --dry-run")
}

// hasReplica reports whether one of the tasks should run.
func hasReplica(tasks iter.Seq[*store.Task]) bool {
	for t := range tasks {
		if t.HoldsReplica() {
			return true
		}
	}
	return false
}

// contact adds that the managers have lost contact with a node, or that its host shuts down.
func (e *explainer) contact(n *modelv1.Node) {
	name, status := display.NodeName(n), n.GetStatus()
	evidence := []string{status.GetMessage(), onMachine}
	if at := status.GetObservedAddress(); at != "" {
		if host, _, err := net.SplitHostPort(at); err == nil { // the port was that of a connection
			at = host
		}
		evidence = append(evidence, "its last address is "+at)
	}
	switch state := status.GetState(); {
	case state == modelv1.NodeState_NODE_STATE_DOWN:
		text := name + ": it is down"
		if status.GetLostSince() != 0 {
			text += " for " + e.duration(status.GetLostSince())
		}
		e.add(rankStopped, text, daemonLog, evidence...)
	case state != modelv1.NodeState_NODE_STATE_READY && status.GetLostSince() != 0:
		e.add(rankFailing, fmt.Sprintf("%s: no contact for %s", name, e.duration(status.GetLostSince())), daemonLog, append(evidence, e.leaseLeft(status))...)
	case state != modelv1.NodeState_NODE_STATE_READY:
		e.add(rankFailing, name+": its agent has not connected yet", daemonLog, evidence...)
	case status.GetFarewell() == modelv1.Farewell_FAREWELL_HOST_DOWN:
		e.add(rankWaiting, name+": its host is shutting down", "ctl node ps "+e.nodeRef(idOf(n.GetId())))
	}
}

// leaseLeft returns when the managers replace the tasks of a node that they have lost.
func (e *explainer) leaseLeft(status *modelv1.NodeStatus) string {
	lease := clusterspec.Lease(e.snap.Cluster().GetSpec())
	if status.GetFarewell() == modelv1.Farewell_FAREWELL_RESTARTING {
		lease = max(lease, clusterspec.RestartLease)
	}
	left := time.Unix(0, status.GetLostSince()).Add(lease).Sub(e.snap.Now())
	return fmt.Sprintf("if it does not return, the managers replace its tasks in %s", display.Duration(left))
}

// conditions adds the conditions that keep new tasks from a node.
func (e *explainer) conditions(n *modelv1.Node) {
	name := display.NodeName(n)
	for _, c := range sickness.Conditions(n.GetStatus()) {
		text, _ := schedule.ConditionText(c.GetType())
		command, more := daemonLog, []string{onMachine}
		if cause := sickness.OfCondition(c); cause != 0 && len(n.GetStatus().GetUnresponsiveTasks()) == 0 { // else they have the repair
			more = []string{repair(cause), onMachine}
		}
		if isDiskPressure(c) {
			command, more = e.fullDisk(idOf(n.GetId()))
		}
		since := ""
		if c.GetSince() != 0 {
			since = "since " + formatTime(c.GetSince())
		}
		e.add(rankFailing, fmt.Sprintf("%s: it gets no new tasks, because it %s", name, text), command, append([]string{c.GetMessage(), since}, more...)...)
	}
}

// manager adds the faults of a node as a manager.
func (e *explainer) manager(n *modelv1.Node, m *controlv1.ManagerStatus) {
	name, ref := display.NodeName(n), e.nodeRef(idOf(n.GetId()))
	if m.GetReachability() == controlv1.ManagerStatus_REACHABILITY_UNREACHABLE {
		since := ""
		if at := m.GetUnreachableSince(); at != 0 {
			since = "since " + formatTime(at)
		}
		e.add(rankStopped, name+": the other managers do not reach it", daemonLog, since, "its address as a manager is "+m.GetAddress(), onMachine)
	}
	if at := m.GetStateDiffersSince(); at != 0 {
		e.add(rankDegraded, name+": its copy of the state differed from the leader's, and it is loading that one", "ctl node inspect --pretty "+ref, "since "+formatTime(at))
	}
	switch promoted, fault := m == nil && n.GetSpec().GetRole() == modelv1.Role_ROLE_MANAGER, n.GetDescription().GetPromotionFault(); {
	case promoted && fault != "":
		e.add(rankFailing, name+": it cannot become a manager: "+fault, "ctl node demote "+ref, "the node keeps trying; the command withdraws the promotion")
	case promoted:
		e.add(rankWaiting, name+": it has not joined the managers yet", "ctl info", "on the machine, the command shows why")
	case m == nil && n.GetSpec().GetWitness():
		e.add(rankWaiting, name+": it has not joined as the witness yet", "ctl info", "on the machine, the command shows why")
	case m != nil && !m.GetVoter() && !m.GetWitness():
		e.add(rankWaiting, name+": it is not a full manager yet: it is still receiving the state", "ctl node inspect --pretty "+ref)
	}
}
