package orchestrate

import (
	"cmp"

	"github.com/skep-project/skep/internal/taskstate"
)

// givesUp reports whether t is stuck, and its slot goes on without it. A running task stays if it writes data,
// and a task that may serve stays until its successor does, see evacuate. A global service has no other node for a task.
func (p *planner) givesUp(t *Task) bool {
	switch {
	case !t.Stuck, p.global():
		return false
	case !t.Wanted(), t.Role != roleIncumbent:
		return true
	case t.ProgramEnded, t.Observed < taskstate.Running:
	case t.WritesData, t.Run == 0:
		return false
	}
	return p.replaceable(t)
}

// evacuate makes a stuck or stranded incumbent that may serve leave its node. Its successor starts first, whatever the update policy, and
// continues while the incumbent is unresponsive or stranded.
func (p *planner) evacuate(s *plannedSlot) {
	t := s.Incumbent
	if !t.Live() || !t.Unresponsive && !t.Stranded || t.WritesData {
		return
	}
	begun := s.Successor.Placed() && !p.global() && !s.Successor.Held() // it can have taken the last room
	if begun && !s.Successor.Stranded || (t.Stuck || t.Stranded) && p.replaceable(t) {
		s.evacuates, t.StopReason = true, p.Nodes[t.Node].fault()
	}
}

func (p *planner) replaceable(t *Task) bool {
	return !p.global() && (p.Replaceable == nil || p.Replaceable(t.ID))
}

// fault returns why tasks are stuck on n.
func (n Node) fault() string { return "node " + n.Name + " " + cmp.Or(n.Sickness, n.Condition) }
