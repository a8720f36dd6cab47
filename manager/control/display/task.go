package display

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	units "github.com/docker/go-units"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/phrase"
	"github.com/skep-project/skep/internal/placeholder"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/sickness"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/exclusive"
	"github.com/skep-project/skep/manager/reconcile"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// Task returns a task with the data of other objects that a list shows.
func Task(snap *store.Snapshot, t *store.Task) *controlv1.TaskView {
	v := &controlv1.TaskView{
		Task:        t.Proto(),
		ServiceName: snap.Service(t.Service).GetSpec().GetName(),
		Image:       snap.Revision(t.Service, t.Revision).GetTemplate().GetContainer().GetImage(),
	}
	if t.HostLost {
		v.Task.Status = proto.CloneOf(t.Status())
		v.Task.Status.Error = t.ErrorText()
	}
	if t.Node.IsZero() {
		v.Task.Reason = pendingReason(snap, t)
		return v
	}
	if n := snap.Node(t.Node); n != nil {
		v.NodeName = NodeName(n)
		v.NodeAddress = cmp.Or(n.GetDescription().GetAddress(), rpc.HostOf(n.GetStatus().GetObservedAddress()))
		v.UnknownSince = taskstate.UnknownSince(t.Observed, n.GetStatus())
		v.Task.Reason = cmp.Or(heldReason(snap, t), KeptReason(snap, t), unpinnedKeptReason(snap, t), t.Reason)
		if reboot := LastReboot(snap, n); v.UnknownSince == 0 && t.EndedByReboot(reboot) {
			v.UnknownSince = reboot
		}
		if u := sickness.OfTask(n.GetStatus(), t.ID); u != nil && !t.Terminal() {
			v.UnknownSince = cmp.Or(v.UnknownSince, u.GetSince())
			v.Task.Reason = cmp.Or(v.Task.Reason, sickness.TaskText(v.NodeName, u))
		}
	}
	return v
}

// pendingReason returns why a task has no node. If a node with its pinned volume is down, it adds for how
// long: the state does not contain the duration, because it changes all the time.
func pendingReason(snap *store.Snapshot, t *store.Task) string {
	if !phrase.IsNodeDown(t.Reason) || t.Desired > taskstate.Running {
		return t.Reason
	}
	for _, m := range snap.Revision(t.Service, t.Revision).GetTemplate().GetContainer().GetMounts() {
		v := reconcile.NamedVolume(snap, snap.Service(t.Service), m, t.Slot)
		if v == nil || !phrase.HasVolumeOn(t.Reason, v.GetName()) {
			continue
		}
		status := snap.Node(id.Of(v.GetNode())).GetStatus()
		if status.GetState() == modelv1.NodeState_NODE_STATE_DOWN {
			return t.Reason + lostFor(snap, status)
		}
	}
	return t.Reason
}

// KeptReason returns why t keeps its slot although its node is down, or "". It is the reason that a next task would have.
func KeptReason(snap *store.Snapshot, t *store.Task) string {
	n := snap.Node(t.Node)
	if n.GetStatus().GetState() != modelv1.NodeState_NODE_STATE_DOWN {
		return ""
	}
	volume := reconcile.HoldingVolume(snap, t)
	if volume == "" {
		return ""
	}
	return phrase.VolumeOn(volume, NodeName(n)) + ", which " + phrase.NodeDown + lostFor(snap, n.GetStatus())
}

// unpinnedKeptReason returns why t, which no volume holds, keeps its slot although its node is down, or "".
func unpinnedKeptReason(snap *store.Snapshot, t *store.Task) string {
	if !reconcile.KeptWithoutData(snap, t, snap.Now()) {
		return ""
	}
	reason := "node " + NodeName(snap.Node(t.Node)) + " is down"
	if t.Slot == 0 {
		return reason
	}
	return reason + ": the task ends when a replacement is prepared"
}

// lostFor returns " for 3 minutes", or "" if it is not known since when a node is lost.
func lostFor(snap *store.Snapshot, status *modelv1.NodeStatus) string {
	if status.GetLostSince() == 0 {
		return ""
	}
	return " for " + strings.ToLower(units.HumanDuration(time.Duration(max(0, snap.Now().UnixNano()-status.GetLostSince()))))
}

// heldReason returns why the slot of an exclusive task has no successor although its node is down, or "".
func heldReason(snap *store.Snapshot, t *store.Task) string {
	n := snap.Node(t.Node)
	if n.GetStatus().GetState() != modelv1.NodeState_NODE_STATE_DOWN || !snap.MayRun(t) {
		return ""
	}
	return fmt.Sprintf("node %s is down; %s is exclusive: successor %s", NodeName(n), snap.Service(t.Service).GetSpec().GetName(), SuccessorDue(snap, n))
}

// SuccessorDue returns when the tasks of exclusive services that a lost node had get successors: "in 4 seconds". A
// leader that has begun since the loss takes longer.
func SuccessorDue(snap *store.Snapshot, n *modelv1.Node) string {
	left := time.Unix(0, n.GetStatus().GetLostSince()).Add(exclusive.Wait(snap.Cluster(), n)).Sub(snap.Now())
	if left < time.Second {
		return "in a moment"
	}
	return "in " + Duration(left)
}

// NextTaskAt returns the log time for which the slot of t waits before it gets its next task, or 0. It calls preview only
// for a task that has ended by itself.
func NextTaskAt(snap *store.Snapshot, t *store.Task, preview func() *reconcile.Preview) int64 {
	if n := snap.Node(t.Node); !t.Terminal() && n.GetStatus().GetLostSince() != 0 && snap.MayRun(t) {
		return n.GetStatus().GetLostSince() + int64(exclusive.Wait(snap.Cluster(), n))
	}
	if !t.Terminal() || t.Desired > taskstate.Running || t.Run != 0 && t.Observed == taskstate.Complete {
		return 0
	}
	if hasSlot := t.Run == 0 && t.Role == modelv1.TaskRole_TASK_ROLE_INCUMBENT; !hasSlot && !reconcile.IsNewest(snap, t) { // a failed successor is newer
		return 0
	}
	if at, again := preview().Restart(t); again && at.After(snap.Now()) && OwnNodeRefusal(snap, t) == "" {
		return at.UnixNano()
	}
	return 0
}

// TaskPlaceholders returns the values that the agent of a task has for placeholders.
func TaskPlaceholders(snap *store.Snapshot, t *store.Task) placeholder.Task {
	spec, host := snap.Service(t.Service).GetSpec(), snap.Node(t.Node).GetDescription()
	return placeholder.Task{
		ID: t.ID, Service: t.Service, Node: t.Node, Slot: t.Slot, Template: snap.Revision(t.Service, t.Revision).GetTemplate(),
		ServiceName: spec.GetName(), ServiceLabels: spec.GetLabels(),
		NodeHostname: host.GetHostname(), NodeOS: host.GetOs(), NodeArchitecture: host.GetArchitecture(),
	}
}

// LogTimeAhead returns how far log time is ahead of this manager's clock in nanoseconds, or 0 if the difference is small.
func LogTimeAhead(snap *store.Snapshot) int64 {
	if ahead := time.Until(snap.Now()); ahead > rpc.ClockTolerance {
		return int64(ahead)
	}
	return 0
}
