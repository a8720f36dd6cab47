package store

import (
	"iter"
	"slices"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A replica can keep its slot while its node is Down, and continues when the node returns. A transaction that takes away
// the reason for that must end the task itself, because the node can return before the next plan (decision 99).

// keptTasks returns the replicas that are meant to run on a node that is Down.
func (s *Snapshot) keptTasks(node id.ID) iter.Seq[*Task] {
	return func(yield func(*Task) bool) {
		if s.Node(node).GetStatus().GetState() != modelv1.NodeState_NODE_STATE_DOWN {
			return
		}
		for t := range s.TasksByNode(node) {
			if t.Slot != 0 && t.Run == 0 && t.HoldsReplica() && !yield(t) {
				return
			}
		}
	}
}

// EndKeptTasks shuts down the replicas of all teams on a node for which ends is true, if the node is Down. The operation
// depends on no version, so it also ends the tasks if the node returns before the entry is applied.
func (tx *Tx) EndKeptTasks(node id.ID, reason string, ends func(*Task) bool) error {
	for _, t := range slices.Collect(tx.Whole().keptTasks(node)) {
		if !ends(t) {
			continue
		}
		stop := &logv1.Decide{Task: t.ID.Bytes(), Desired: taskstate.Shutdown, Reason: &reason}
		if err := tx.do(&logv1.Operation{Op: &logv1.Operation_Decide{Decide: stop}}); err != nil {
			return err
		}
	}
	return nil
}

// endsKeptTask reports whether op comes from EndKeptTasks. A team may cause it for any task, because a task outside of
// the team can mount the team's volume.
func (tx *Tx) endsKeptTask(op *logv1.Operation) bool {
	base := tx.base.Whole()
	t := base.Task(id.Of(op.GetDecide().GetTask()))
	return t != nil && op.GetDecide().GetDesired() == taskstate.Shutdown && slices.Contains(slices.Collect(base.keptTasks(t.Node)), t)
}
