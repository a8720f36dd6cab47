package view

import (
	"cmp"
	"fmt"
	"html/template"
	"slices"
	"strings"

	"github.com/skep-project/skep/cli/ui/state"
	"github.com/skep-project/skep/cli/ui/summary"
)

type overview struct {
	// Unread is true if no manager has ever answered.
	Unread   bool
	Facts    []fact
	Ways     []way
	Recovery *recoveryChart
	Table    serviceTable
	Comb     template.HTML
	Nodes    []nodeRow
	Timeline timeline
	Events   []eventRow
	Command  string
}

// A fact is a figure below the first lines.
type fact struct {
	Name, Value, Note string
	Icon              icon // only its colour; "" if all is well
	Managers          []nodeRow
}

// A way is something that an operator can do about a lost quorum.
type way struct{ Title, Text, Host, Command string }

// maxRecent limits the events on the first page.
const maxRecent = 6

// Overview is the first page.
func Overview(r Request) *Page {
	s := r.Swarm
	lines, entries := summary.Swarm(s), summary.History(s.Events)
	body := overview{
		Unread: len(s.Nodes) == 0, Facts: facts(s), Ways: ways(s), Table: overviewTable(s), Command: r.command("ctl explain"),
		Timeline: swarmTimeline(s, entries, maxOverviewLanes), Events: recentRows(s, atMost(entries, maxRecent)),
	}
	body.Comb, body.Nodes = overviewNodes(s)
	if len(s.Services) == 0 && s.Contact == state.Live {
		body.Command = r.command(summary.FirstCommand(s))
	}
	h := headOf(lines)
	if n := lines.Node; n != nil {
		h.Actions, body.Recovery = []link{{Text: "Explain", Path: nodePath(n)}}, newRecoveryChart(s, n)
	} else if n := lines.Faulty; n != nil {
		h.Actions = []link{{Text: "Explain", Path: nodePath(n)}}
	} else if troubled := s.Troubled(); lines.Level == summary.Attention && len(troubled) > 0 {
		h.Actions = []link{{Text: "Explain", Path: servicePath(troubled[0].Name)}}
	}
	p := r.page("overview", "/", strings.TrimSuffix(lines.First, "."), h, body)
	p.Frame.Notice = false
	return p
}

func facts(s *state.Swarm) []fact {
	switch {
	case s.Contact == state.NoAnswer, len(s.Nodes) == 0:
		return failureFacts(s)
	case s.Contact == state.NoLeader:
		return noLeaderFacts(s)
	}
	last := usageFact(s)
	if leader := s.Leader(); leader != nil && slices.ContainsFunc(s.Voters(), (*state.Node).Absent) {
		last = fact{Name: "Changes", Value: "Accepted", Note: leader.Name + " is the leader"}
	}
	return []fact{managersFact(s), nodesFact(s), tasksFact(s), last}
}

// maxFacts is the number of facts in a row.
const maxFacts = 4

func failureFacts(s *state.Swarm) (all []fact) {
	for _, f := range atMost(s.Failures, maxFacts) {
		all = append(all, fact{Name: cmp.Or(f.Host, "Managers"), Value: "No answer", Note: summary.Failure(f), Icon: iconBad})
	}
	return all
}

func noLeaderFacts(s *state.Swarm) []fact {
	all := []fact{managersFact(s)}
	for _, n := range atMost(unreachable(s), maxFacts-2) {
		since := summary.Age(s.Since(n.GetManager().GetUnreachableSince()))
		all = append(all, fact{Name: n.Name, Value: "No answer", Note: n.GetManager().GetAddress() + ", for " + since, Icon: iconBad})
	}
	return append(all, fact{Name: "Changes", Value: "Refused", Note: "for " + summary.Age(s.Since(s.AsOf)), Icon: iconBad})
}

func unreachable(s *state.Swarm) []*state.Node {
	return state.Where(s.Voters(), func(n *state.Node) bool { return n.Unreachable })
}

func managersFact(s *state.Swarm) fact {
	voters := s.Voters()
	reachable, needed := len(voters)-len(unreachable(s)), len(voters)/2+1
	f := fact{Name: "Managers", Value: fmt.Sprintf("%d of %d reachable", reachable, len(voters)), Note: fmt.Sprintf("%d may fail", reachable-needed)}
	switch {
	case s.Contact != state.Live || reachable < needed:
		f.Icon, f.Note = iconBad, fmt.Sprintf("%d %s needed", needed, summary.Verb(needed, "is", "are"))
	case reachable == needed && reachable < len(voters):
		f.Icon, f.Note = iconWarn, "One more manager failure stops all changes"
	case reachable == needed:
		f.Note = "None may fail"
	}
	for _, n := range voters {
		row := newNodeRow(s, n)
		if row.ShowName = len(voters) <= 3 || row.Hex != hexReady; row.Hex == hexOff {
			row.Hex = hexReady // a drained manager still votes
		}
		if row.Role == "manager" || len(voters) > 3 {
			row.Role = ""
		}
		f.Managers = append(f.Managers, row)
	}
	return f
}

func nodesFact(s *state.Swarm) fact {
	ready := state.Where(s.Nodes, func(n *state.Node) bool { return n.Presence == state.Present })
	f := fact{Name: "Nodes", Value: summary.Number(len(ready)) + " of " + summary.Number(len(s.Nodes)) + " ready", Note: "None drained"}
	if missed := state.Where(s.Nodes, (*state.Node).Missed); len(missed) > 0 {
		f.Icon, f.Note = iconBad, "Without "+summary.List(summary.Names(missed, summary.NodeName))
	} else if drained := state.Where(s.Nodes, (*state.Node).Drained); len(drained) > 0 {
		f.Note = summary.List(summary.Names(drained, summary.NodeName)) + " drained"
	}
	return f
}

func tasksFact(s *state.Swarm) fact {
	var others cells
	up, wanted := 0, 0
	for _, svc := range s.Services {
		up, wanted = up+svc.Up(), wanted+svc.Needed()
		others = append(others, state.Where(cellsOf(svc), func(p state.Phase) bool { return p < state.Outdated })...)
	}
	f := fact{Name: "Tasks", Value: summary.Number(up) + " of " + summary.Number(wanted) + " running", Note: cmp.Or(others.label(), "None fails or waits")}
	if slices.ContainsFunc(others, func(p state.Phase) bool { return p < state.Starting }) {
		f.Icon = iconWarn
	}
	return f
}

func usageFact(s *state.Swarm) fact {
	var used, capacity state.Usage
	for _, n := range state.Where(s.Nodes, func(n *state.Node) bool { return !n.Absent() }) {
		used, capacity = used.Plus(n.Usage), capacity.Plus(n.Capacity())
	}
	if used == (state.Usage{}) {
		return fact{Name: "Used by tasks", Value: "No values", Note: "None has arrived yet"}
	}
	cpu, memory := shares(used, capacity)
	name := "Used by tasks"
	if s.InTeams {
		name = "Used by your tasks"
	}
	return fact{Name: name, Value: fmt.Sprintf("%d %% CPU", cpu), Note: fmt.Sprintf("%d %% of the memory", memory)}
}

func shares(used, capacity state.Usage) (cpu, memory percent) {
	return percentOf(used.CPUs, capacity.CPUs), percentOf(float64(used.Memory), float64(capacity.Memory))
}

// ways returns what to do without a leader. The commands are for other hosts, so they have no flags of the viewer.
func ways(s *state.Swarm) []way {
	lost, source := unreachable(s), s.Source()
	if s.Contact != state.NoLeader || len(lost) == 0 || source == nil {
		return nil
	}
	names := summary.List(summary.Names(lost, summary.NodeName))
	missing := max(1, len(s.Voters())/2+1-(len(s.Voters())-len(lost)))
	start := "Start " + names + " again"
	switch {
	case missing == 1:
		start = strings.Replace(start, " and ", " or ", 1)
	case missing < len(lost):
		start = fmt.Sprintf("Start %d of %s again", missing, names)
	}
	return []way{
		{start, "The swarm then has a leader again within seconds. If the host runs, its daemon says what is wrong.", lost[0].Name, "journalctl -u skep -n 50"},
		{"Only if " + names + summary.Verb(len(lost), " is", " are") + " lost for good",
			"Continue with " + source.Name + " alone. First make sure that no other manager can come back: they would form a second swarm.",
			source.Name, "ctl swarm init --force-new-cluster"},
	}
}

// maxAllNodes is the number of nodes up to which the first page lists all.
const maxAllNodes = 40

// overviewNodes returns a row for each node, or else a comb and rows for the nodes that need a look.
func overviewNodes(s *state.Swarm) (picture template.HTML, rows []nodeRow) {
	var hexes []hex
	for _, n := range s.Nodes {
		row := newNodeRow(s, n)
		rows, hexes = append(rows, row), append(hexes, row.Hex)
	}
	if len(rows) <= maxAllNodes {
		return "", rows
	}
	return comb(hexes), atMost(state.Where(loudFirst(rows), func(n nodeRow) bool { return n.urgency() < quiet }), maxRows/2)
}
