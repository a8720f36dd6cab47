package clustervolume

import (
	"cmp"
	"slices"
	"strings"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/volumespec"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A Cause is the kind of a [Wait]. The causes that need an operator have the lowest values.
type Cause uint8

const (
	// Unverified means that the nodes in Silent can have the volume since a restore. They must return, or an operator must
	// confirm that they are off.
	Unverified Cause = iota + 1
	// LostNode means that Node has the volume and is down or was removed. It must return, or an operator must confirm that it is off.
	LostNode
	// NoController means that Action is due, and no task of the controller plugin runs.
	NoController
	// DriverFault means that a call of the controller fails or hangs with Fault. Each Action that is due has the same one.
	DriverFault
	// NodeFault means that the node plugin on Node fails or hangs with Fault.
	NodeFault
	// NoNodePlugin means that a task on Node needs the volume, and no node plugin has answered there.
	NoNodePlugin
	// NoTopology means that the creation needs the answer of the node plugin on Node, or of any if Node is zero.
	NoTopology
	// InUse means that a task needs the volume on another node than Node, where Tasks keep it.
	InUse
	// Failover means that Node has the volume and is down. The leader detaches the volume when the node's lease has ended.
	Failover
	// StoppingTask means that only Tasks keep the volume on Node, and all of them are stopping.
	StoppingTask
	// NodeConfirmation means that Node has yet to report that it has no mount of the volume.
	NodeConfirmation
	// DriverCall means that Action is under way.
	DriverCall
	// NodeExpansion means that a node has yet to grow the file system. That needs a task that mounts the volume.
	NodeExpansion
)

// A Wait is one reason for which a volume is not in its final state. Its cause names the fields that are set.
type Wait struct {
	Cause Cause
	// Node is also set for an Action about an attachment.
	Node   id.ID
	Action Action
	Fault  string
	Tasks  []*store.Task
	Silent []id.ID
}

// Waits returns all that a volume waits for, ordered by cause. It is empty for a volume that is available, or attached
// wherever tasks need it.
func Waits(snap *store.Snapshot, record *modelv1.ClusterVolume) []Wait {
	v := read(snap, record)
	waits := v.controllerWaits()
	switch {
	case v.GetInfo() == nil:
	case v.GetUnverified():
		waits = append(waits, v.surveyWaits()...)
	default:
		waits = append(waits, v.nodeWaits()...)
	}
	slices.SortStableFunc(waits, func(a, b Wait) int { return cmp.Compare(a.Cause, b.Cause) })
	return waits
}

func (v *volume) controllerWaits() (waits []Wait) {
	calls, cause, fault := v.calls(), DriverCall, ""
	switch {
	case len(calls) == 0:
	case len(Controllers(v.snap, v.GetSpec().GetDriver())) == 0:
		cause = NoController
	case v.GetInfo() == nil && strings.Contains(v.GetFault(), errNoTopology.Error()):
		return []Wait{{Cause: NoTopology, Node: cmp.Or(awaitedPlugins(v.snap, v.GetSpec().GetDriver())...)}}
	case v.GetFault() != "":
		cause, fault = DriverFault, v.GetFault()
	}
	for _, c := range calls {
		waits = append(waits, Wait{Cause: cause, Action: c.Action, Node: id.Of(c.Attachment.GetNode()), Fault: fault})
	}
	return waits
}

func (v *volume) surveyWaits() (waits []Wait) {
	s := v.survey()
	if len(s.silent) > 0 {
		waits = append(waits, Wait{Cause: Unverified, Silent: s.silent})
	}
	for _, node := range s.mounted {
		waits = append(waits, v.faultOr(NodeConfirmation, node))
	}
	return waits
}

func (v *volume) nodeWaits() (waits []Wait) {
	for _, a := range v.GetAttachments() {
		if w := v.attachmentWait(a); w.Cause != 0 {
			waits = append(waits, w)
		}
	}
	for _, node := range v.wanted {
		if v.plugin(v.snap.Node(node)).GetNodeId() == "" {
			waits = append(waits, v.faultOr(NoNodePlugin, node))
		}
	}
	if v.GetInfo().GetNodeExpansion() {
		waits = append(waits, Wait{Cause: NodeExpansion})
	}
	return waits
}

// attachmentWait returns a Wait without a cause if the attachment does not wait for its node.
func (v *volume) attachmentWait(a *modelv1.VolumeAttachment) Wait {
	node, keepers := id.Of(a.GetNode()), v.keepers(a)
	switch lost := IsLost(v.node(a)); {
	case v.actionFor(a) != 0, lost && v.hasNoWriter(a), v.hasShutDown(a):
		return Wait{}
	case lost && v.failsOver(a):
		return Wait{Cause: Failover, Node: node}
	case lost:
		return Wait{Cause: LostNode, Node: node}
	case a.GetState() != volumespec.Attached:
		return v.faultOr(NodeConfirmation, node)
	case len(keepers) > 0 && !slices.ContainsFunc(keepers, func(t *store.Task) bool { return t.HoldsReplica() || t.Terminal() }):
		return Wait{Cause: StoppingTask, Node: node, Tasks: keepers}
	case len(keepers) > 0 && v.isWantedElsewhere(node):
		return Wait{Cause: InUse, Node: node, Tasks: keepers}
	}
	return v.faultOr(0, node)
}

// faultOr returns the fault that a node reports about the volume or its driver, or else a Wait with the cause.
func (v *volume) faultOr(cause Cause, node id.ID) Wait {
	n := v.snap.Node(node)
	if fault := cmp.Or(v.report(n).GetFault(), v.plugin(n).GetFault()); fault != "" {
		return Wait{Cause: NodeFault, Node: node, Fault: fault}
	}
	return Wait{Cause: cause, Node: node}
}
