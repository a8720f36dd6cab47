package summary

import (
	"slices"

	"github.com/skep-project/skep/cli/ui/state"
	"github.com/skep-project/skep/internal/nodefault"
	"github.com/skep-project/skep/internal/taskstate"
)

// withCriticalFault adds the fault of a node that answers but can make requests fail. The fault comes first, unless a node is
// lost. Without a leader, the reports of nodes are out of date.
func withCriticalFault(l Lines, s *state.Swarm) Lines {
	f, n := worstFault(s)
	switch {
	case f == nil || f.Severity != nodefault.Critical || s.Contact != state.Live:
		return l
	case l.Level == Alert:
		l.Second = sentences(l.Second, nodeFaults(s))
		return l
	}
	rest := ""
	if l.Level != Fine {
		rest = sentences(l.First, l.Second)
	}
	return Lines{Level: Attention, Faulty: n, First: period(f.Sentence()), Second: sentences(NextStep(*f), otherCriticalFaults(s, f), moreFaultyNodes(s), rest)}
}

// withUnreachableTasks tells the user of teams, who sees no faults of nodes, that other nodes do not reach one with the team's tasks.
func withUnreachableTasks(l Lines, s *state.Swarm) Lines {
	if !s.InTeams || s.Contact != state.Live {
		return l
	}
	for _, n := range state.Where(s.Nodes, func(n *state.Node) bool { return !n.Missed() && nodefault.IsUnreachable(n.GetNode()) }) {
		runsThere := func(slot *state.Slot) bool {
			return slot.Node == n && slot.State() == taskstate.Running
		}
		services := state.Where(s.Services, func(svc *state.Service) bool { return slices.ContainsFunc(svc.Slots, runsThere) })
		if len(services) == 0 {
			continue
		}
		names := Names(services, func(svc *state.Service) string { return svc.Name })
		text := n.Name + " runs tasks of " + List(names) + ", but is not reachable from other nodes."
		const next = "Ask an admin to repair the node."
		if l.Level == Fine {
			return Lines{Level: Attention, First: text, Second: next}
		}
		l.Second = sentences(l.Second, text, next)
		break
	}
	return l
}

// worstFault returns the most severe fault of the nodes that answer, and its node. Both are nil if no such node has a fault.
func worstFault(s *state.Swarm) (worst *nodefault.Fault, node *state.Node) {
	for _, n := range s.Nodes {
		if faults := n.FaultsWhilePresent(); len(faults) > 0 && (worst == nil || faults[0].Severity > worst.Severity) {
			worst, node = &faults[0], n
		}
	}
	return worst, node
}

// nodeFaults returns the most severe fault of a node with its command, and counts the other nodes with faults.
func nodeFaults(s *state.Swarm) string {
	f, _ := worstFault(s)
	if f == nil {
		return ""
	}
	return sentences(period(f.Sentence()), NextStep(*f), otherCriticalFaults(s, f), moreFaultyNodes(s))
}

// otherCriticalFaults names each further kind of critical fault once, because any of them can be the reason why requests fail.
func otherCriticalFaults(s *state.Swarm, first *nodefault.Fault) string {
	var texts []string
	named := map[nodefault.Code]bool{first.Code: true}
	for _, n := range s.Nodes {
		for _, f := range n.FaultsWhilePresent() {
			if f.Severity == nodefault.Critical && !named[f.Code] {
				named[f.Code], texts = true, append(texts, period(f.Sentence()))
			}
		}
	}
	return sentences(texts...)
}

// moreFaultyNodes counts the nodes with faults beyond the first one, or returns "".
func moreFaultyNodes(s *state.Swarm) string {
	more := len(state.Where(s.Nodes, func(n *state.Node) bool { return len(n.FaultsWhilePresent()) > 0 })) - 1
	if more <= 0 {
		return ""
	}
	return Number(more) + Verb(more, " more node has a fault.", " more nodes have faults.")
}

// NextStep returns the command for a fault as a sentence.
func NextStep(f nodefault.Fault) string {
	if f.OnHost {
		return "Next, on that host: " + f.Command + "."
	}
	return "Next: " + f.Command + "."
}
