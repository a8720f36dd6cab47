package reconcile

import (
	"slices"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/schedule"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A replica identifies a slot on a node. During a start-first update, the slot can have
// two tasks there. They count as one replica against the limit per node.
type replica struct {
	service id.ID
	slot    uint64
	node    id.ID
}

// scheduler returns the scheduler's board with all current tasks. It creates the board on
// first use.
func (r *round) scheduler() *schedule.Board {
	if r.board != nil {
		return r.board
	}
	nodes := make([]schedule.Node, 0, len(r.nodes))
	for _, f := range r.nodes {
		nodes = append(nodes, f.place)
	}
	r.board = schedule.NewBoard(nodes)
	limited := make(map[replica]bool)
	var held []*store.Task
	rooms := make(map[revision]room)
	for t := range r.snap.Tasks() {
		switch {
		case r.hasRoom(t):
			needs, wanted := r.roomOf(revision{t.Service, t.Revision}, rooms), t.HoldsReplica()
			if wanted && needs.limitsReplicas {
				at := replica{t.Service, t.Slot, t.Node}
				wanted = !limited[at]
				limited[at] = true
			}
			r.board.AddTask(t.Node, t.Service, needs.reserve, wanted)
		case t.Held() && t.HoldsReplica() && !t.Node.IsZero():
			held = append(held, t)
		}
	}
	for _, t := range held {
		g, old := r.group(revision{t.Service, t.Revision}), r.predecessor(t.Service, slotOf(t), true)
		r.vacate(g, old)
		r.inPlaceOf(g, old, func() id.ID {
			r.board.AddTask(t.Node, t.Service, g.Reserve, true)
			return t.Node
		})
	}
	return r.board
}

// A room is what a task of a revision takes on its node.
type room struct {
	reserve        schedule.Resources
	limitsReplicas bool // on one node
}

// roomOf returns the room of a revision, and keeps it in known. Unlike group, it parses no constraints and checks no rules
// of a team, because each board needs it for all services.
func (r *round) roomOf(rev revision, known map[revision]room) room {
	needs, ok := known[rev]
	if !ok {
		t := r.snap.Revision(rev.service, rev.number).GetTemplate()
		needs = room{schedule.ReservationOf(t), t.GetPlacement().GetMaxReplicasPerNode() > 0}
		known[rev] = needs
	}
	return needs
}

// hasRoom reports whether t has a reservation of its own. A held task shares that of its predecessor. A task with data
// on its node keeps it during the restart delay, because the next one needs that node.
func (r *round) hasRoom(t *store.Task) bool {
	switch {
	case t.Node.IsZero(), t.Held():
		return false
	case !t.Terminal():
		return true
	case t.Desired > taskstate.Running, t.Run != 0, t.Role == modelv1.TaskRole_TASK_ROLE_OVERLAPPING:
		return false
	case len(t.Volumes) == 0 && len(LocalVolumes(r.snap, t)) == 0:
		return false
	}
	_, again := r.restartTime(t)
	return again
}

func isPlaced(t *store.Task) bool { return t.HoldsReplica() && !t.Node.IsZero() }

// predecessor returns the task in whose room a new task of the slot is placed, or nil. It must have ended, unless the new
// task is held.
func (r *round) predecessor(service id.ID, slot slotKey, held bool) *schedule.Predecessor {
	for _, t := range slices.Backward(slotTasks(r.snap, service, slot)) {
		if r.hasRoom(t) && (held || t.Terminal()) {
			return &schedule.Predecessor{Node: t.Node, Reserve: r.group(revision{service, t.Revision}).Reserve, Wanted: t.HoldsReplica()}
		}
	}
	return nil
}

// vacate is Board.Vacate for a predecessor that may be nil.
func (r *round) vacate(g *schedule.Group, old *schedule.Predecessor) {
	if old != nil {
		r.scheduler().Vacate(g.Service, *old)
	}
}

// inPlaceOf is Board.InPlaceOf for a predecessor that may be nil.
func (r *round) inPlaceOf(g *schedule.Group, old *schedule.Predecessor, place func() id.ID) {
	if old == nil {
		place()
		return
	}
	r.scheduler().InPlaceOf(g, *old, place)
}
