package display

import (
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/schedule"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// IsSuccessor reports whether t was created beside the task that has its slot, and has not taken over.
func IsSuccessor(t *store.Task) bool {
	return t.Held() || t.Role == modelv1.TaskRole_TASK_ROLE_OVERLAPPING
}

// A Slot is the place of a task in its service: a number, or else a node.
type Slot struct {
	Number uint64
	Node   id.ID
}

// SlotOf returns the slot of t.
func SlotOf(t *store.Task) Slot {
	if t.Slot == 0 {
		return Slot{Node: t.Node}
	}
	return Slot{Number: t.Slot}
}

// BySlot groups the tasks of a service for which keep is true. In each slot, the oldest comes first.
func BySlot(snap *store.Snapshot, service id.ID, keep func(*store.Task) bool) (slots [][]*store.Task) {
	index := make(map[Slot]int)
	for t := range snap.TasksByService(service) {
		if !keep(t) {
			continue
		}
		i, seen := index[SlotOf(t)]
		if !seen {
			i, slots = len(slots), append(slots, nil)
			index[SlotOf(t)] = i
		}
		slots[i] = append(slots[i], t)
	}
	return slots
}

// OwnNodeRefusal returns why the node of t, a task of a global service or job, gets no next task, for example "is paused".
// It is empty for other tasks, and does not consider free resources.
func OwnNodeRefusal(snap *store.Snapshot, t *store.Task) string {
	n := snap.Node(t.Node)
	if t.Slot != 0 || n == nil {
		return ""
	}
	g, _ := schedule.GroupOf(t.Service, snap.Revision(t.Service, t.Revision), snap.TeamOfService(t.Service)) // the refusal of the service names an unreadable placement
	return g.Refusal(new(schedule.NodeOf(n)))
}

// AwaitsNode reports whether t is a running task of a global service, and its node is down. It keeps its
// desired state then. The service counts that node as left out.
func AwaitsNode(snap *store.Snapshot, t *store.Task) bool {
	if t.Slot != 0 || t.Run != 0 || !t.HoldsReplica() || t.Observed != taskstate.Running {
		return false
	}
	return snap.Node(t.Node).GetStatus().GetState() == modelv1.NodeState_NODE_STATE_DOWN
}
