package summary

import (
	"fmt"
	"strings"
	"time"

	"github.com/skep-project/skep/cli/ui/state"
	"github.com/skep-project/skep/internal/nodefault"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// NodeName returns the name of a node, for Names.
func NodeName(n *state.Node) string { return n.Name }

// CertificateEnd returns when the certificate of a node ends: "expires in 3 days".
func CertificateEnd(s *state.Swarm, n *state.Node) string {
	if left := time.Duration(n.GetNode().GetCurrent().GetNotAfter() - s.Now); left > 0 {
		return "expires in " + Age(left)
	}
	return "has expired"
}

// Absence returns since when a node is absent: "down for 12 s". It returns "" if the node answers.
func Absence(s *state.Swarm, n *state.Node) string {
	text := map[state.Presence]string{state.Joining: "joining", state.Silent: "no answer", state.Down: "down"}[n.Presence]
	if at := n.Status().GetLostSince(); at != 0 && n.Absent() {
		at, bound := s.LastContact(at)
		text += " for " + bounded(s.Since(at), bound)
	}
	return text
}

// Node returns how a node is, for the line below its name. hasFindings is true if the page shows what Explain has found, which
// includes what only the node itself can tell.
func Node(s *state.Swarm, n *state.Node, hasFindings bool) string {
	switch n.Presence {
	case state.Down, state.Silent:
		return "It " + absence(n.Presence, 1) + ". " + aftermath(s, n)
	case state.Joining:
		return "It has not joined yet."
	}
	text := "It works."
	if hasFindings || s.InTeams { // teams do not see its faults
		text = "It answers."
	}
	if faults := n.FaultsWhilePresent(); len(faults) > 0 {
		text = "It answers, but has " + Verb(len(faults), "a fault", "faults") + ": " + strings.Join(Names(faults, func(f nodefault.Fault) string { return f.Name }), ", ") + "."
	}
	switch n.Availability() {
	case modelv1.Availability_AVAILABILITY_DRAIN:
		text += " It is drained, so it gets no tasks."
	case modelv1.Availability_AVAILABILITY_PAUSE:
		text += " It is paused, so it gets no new tasks."
	}
	all, up := len(n.Slots), TasksUp(n)
	switch {
	case s.InTeams:
		return text + " It runs " + Count(up, "task") + " of your teams."
	case all == 0 && n.Drained():
		return text
	case all == 0:
		return text + " It has no tasks."
	case all == 1 && up == 0:
		return text + " Its task does not run."
	case up == all:
		return text + Verb(all, " Its task runs.", " All its "+Count(all, "task")+" run.")
	}
	return fmt.Sprintf("%s %s of its %s %s.", text, Number(up), Count(all, "task"), Verb(up, "runs", "run"))
}

// TasksUp returns the number of tasks that run on a node.
func TasksUp(n *state.Node) int {
	return len(state.Where(n.Slots, func(s *state.Slot) bool { return s.Runs() }))
}

// Nodes returns the first two lines about all nodes.
func Nodes(s *state.Swarm) Lines {
	if missed := missedNodes(s); len(missed) > 0 {
		return lostNodes(s, missed, 0)
	}
	all, ready := len(s.Nodes), len(state.Where(s.Nodes, func(n *state.Node) bool { return n.Presence == state.Present }))
	l := Lines{First: Verb(all, "The only node is ready.", "All "+Count(all, "node")+" are ready."), Second: nodeFaults(s)}
	if f, _ := worstFault(s); f != nil && f.Severity == nodefault.Critical {
		l.Level = Attention
	}
	if ready < all {
		l.First = fmt.Sprintf("%s of %s %s ready.", Number(ready), Count(all, "node"), Verb(ready, "is", "are"))
	}
	if drained := Names(state.Where(s.Nodes, (*state.Node).Drained), NodeName); len(drained) > 0 {
		l.Second = sentences(l.Second, List(drained)+Verb(len(drained), " is", " are")+" drained.")
	}
	if s.InTeams {
		l.Second = sentences(l.Second, "Tasks, CPU and memory are those of your teams.")
	}
	if l.Second == "" {
		l.Second = "None has a fault, and none is drained."
	}
	return l
}
