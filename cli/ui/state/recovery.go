package state

import (
	"bytes"
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/internal/taskstate"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// A Recovery is what became of the tasks of an absent node. Its durations count from LostAt.
type Recovery struct {
	Node *Node
	// LostAt is the time of the last contact with the node.
	LostAt int64
	// Bound says how exact the durations are.
	Bound Bound
	// Down is when the leader gave the node up. It is 0 before that, and if it is not known.
	Down time.Duration
	// Moves has an entry for each slot that had its task on the node, the first to run again first.
	Moves []Move
}

// A Move is the way of a slot to another node.
type Move struct {
	*Slot
	// Back is true if the slot runs again. After is when it began to; 0 if a later task has taken its place since.
	Back  bool
	After time.Duration
}

// Pending returns the moves that have not ended.
func (r *Recovery) Pending() []Move { return Where(r.Moves, func(m Move) bool { return !m.Back }) }

// Took returns the time after which the last slot ran again, or 0 if that is not known.
func (r *Recovery) Took() (took time.Duration) {
	for _, m := range r.Moves {
		if m.After == 0 {
			return 0
		}
		took = max(took, m.After)
	}
	return took
}

// Recovery returns what became of the tasks of an absent node.
func (s *Swarm) Recovery(n *Node) *Recovery {
	r := &Recovery{Node: n, LostAt: n.Status().GetLostSince()}
	if r.LostAt == 0 {
		return r
	}
	for _, f := range s.NodeFailures {
		if bytes.Equal(f.GetNode(), n.GetNode().GetId()) && f.GetLostAt() == r.LostAt {
			r.Down = time.Duration(f.GetMeta().GetCreatedAt() - r.LostAt)
		}
	}
	for _, e := range s.Events {
		if e.Is("node", "down") && bytes.Equal(e.GetId(), n.GetNode().GetId()) && e.At >= r.LostAt {
			r.Down = time.Duration(e.At - r.LostAt)
		}
	}
	for _, svc := range Where(s.Services, func(s *Service) bool { return !s.IsGlobal() }) {
		for _, s := range svc.Slots {
			if at := slices.IndexFunc(s.Tasks, r.interrupted); at >= 0 {
				r.Moves = append(r.Moves, r.move(s, at))
			}
		}
	}
	slices.SortStableFunc(r.Moves, func(a, b Move) int { return cmp.Compare(a.order(), b.order()) })
	r.countFrom(s.LastContact(r.LostAt))
	return r
}

// countFrom moves the beginning of all durations to an earlier time.
func (r *Recovery) countFrom(at int64, bound Bound) {
	earlier := time.Duration(r.LostAt - at)
	r.LostAt, r.Bound = at, bound
	if r.Down > 0 {
		r.Down += earlier
	}
	for i := range r.Moves {
		if r.Moves[i].After > 0 {
			r.Moves[i].After += earlier
		}
	}
}

// interrupted reports whether a task was on the node, and meant to run, when the contact ended.
func (r *Recovery) interrupted(view *controlv1.TaskView) bool {
	t := view.GetTask()
	return bytes.Equal(t.GetNode(), r.Node.GetNode().GetId()) && !taskstate.Terminal(stateOf(view)) && !formatter.IsSuccessor(t) &&
		(t.GetDesired() <= taskstate.Running || t.GetDesiredAt() >= r.LostAt)
}

// move returns the move of a slot. lost is the index of the interrupted task.
func (r *Recovery) move(s *Slot, lost int) Move {
	m := Move{Slot: s, Back: s.Phase >= Outdated}
	if m.Back && lost == 1 {
		m.After = time.Duration(max(1, s.ChangedAt()-r.LostAt))
	}
	return m
}

func (m Move) order() time.Duration {
	if m.Back {
		return m.After
	}
	return math.MaxInt64
}
