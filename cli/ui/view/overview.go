package view

import (
	"cmp"
	"fmt"
	"html/template"
	"net"
	"slices"
	"strings"

	"github.com/skep-project/skep/cli/ui/state"
	"github.com/skep-project/skep/cli/ui/summary"
	"github.com/skep-project/skep/internal/natural"
)

type overview struct {
	// Unread is true if no manager has ever answered.
	Unread      bool
	Facts       []fact
	Ways        []way
	Recovery    *recoveryChart
	Deployments deploymentNotes
	Table       serviceTable
	Comb        template.HTML
	Nodes       []nodeRow
	// NodesNote says which nodes have a row, if not all do.
	NodesNote string
	Timeline  timeline
	Events    []eventRow
	Command   string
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
		Unread: len(s.Nodes) == 0, Facts: facts(s), Ways: ways(s), Deployments: newDeploymentNotes(s), Table: overviewTable(s), Command: r.command("ctl explain"),
		Timeline: swarmTimeline(s, entries, maxOverviewLanes), Events: recentRows(s, atMost(entries, maxRecent)),
	}
	body.Comb, body.Nodes, body.NodesNote = overviewNodes(s)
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
	for _, f := range s.Failures {
		next := fact{Name: cmp.Or(f.Host, "Managers"), Value: "No answer", Note: summary.Failure(f), Icon: iconBad}
		switch {
		case f.IsOutOfContact():
			next.Value = "No quorum"
		case f.RefusesUser():
			next.Value = "Access refused"
		}
		all = append(all, next)
	}
	return fitFacts(all, maxFacts)
}

// fitFacts returns at most n facts about managers. If there are more, the last one names the others.
func fitFacts(all []fact, n int) []fact {
	if len(all) <= n {
		return all
	}
	others := summary.Names(all[n-1:], func(f fact) string { return f.Name })
	return append(all[:n-1], fact{Name: summary.Count(len(others), "more manager"), Value: "No answer", Note: summary.List(others), Icon: iconBad})
}

func noLeaderFacts(s *state.Swarm) []fact {
	all := []fact{managersFact(s)}
	for _, n := range unreachable(s) {
		since := summary.Age(s.Since(n.GetManager().GetUnreachableSince()))
		all = append(all, fact{Name: n.Name, Value: "No answer", Note: n.GetManager().GetAddress() + ", for " + since, Icon: iconBad})
	}
	return append(fitFacts(all, maxFacts-1), fact{Name: "Changes", Value: "Refused", Note: "for " + summary.Age(s.Since(s.AsOf)), Icon: iconBad})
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
	lost, survivor, voters := lostManagers(s)
	if len(lost) == 0 || survivor == "" {
		return nil
	}
	names := summary.List(lost)
	missing := max(1, voters/2+1-(voters-len(lost)))
	verb := " are"
	if len(lost) == 1 && names != otherManagers {
		verb = " is"
	}
	start := "Start " + names + " again"
	switch {
	case missing == 1:
		start = strings.Replace(start, " and ", " or ", 1)
	case missing < len(lost):
		start = fmt.Sprintf("Start %d of %s again", missing, names)
	}
	return []way{
		{start, "The swarm then has a leader again within seconds. If the host runs, its daemon says what is wrong.", lost[0], "journalctl -u skep -n 50"},
		{"Only if " + names + verb + " lost for good",
			"Continue with " + survivor + " alone. First make sure that no other manager can come back: they would form a second swarm.",
			survivor, "ctl swarm init --force-new-cluster"},
	}
}

// lostManagers returns the managers that a swarm without a quorum lacks, one that runs, and the number of all.
func lostManagers(s *state.Swarm) (lost []string, survivor string, voters int) {
	lastKnown := summary.Names(unreachable(s), summary.NodeName)
	if source := s.Source(); s.Contact == state.NoLeader && source != nil {
		return lastKnown, source.Name, len(s.Voters())
	}
	// After some minutes, the managers that run refuse each read. Only the errors then tell which managers are lost.
	var running []string
	for _, f := range s.Failures {
		if f.IsOutOfContact() {
			running = append(running, managerAt(s, f.Host))
		} else {
			lost = append(lost, managerAt(s, f.Host))
		}
	}
	slices.SortFunc(lost, natural.Compare)
	switch source := s.Source(); {
	case len(running) == 0:
		return nil, "", 0
	case len(s.Failures) == 1 && source != nil && len(lastKnown) > 0: // the page knows only one manager, as at the socket of a node
		return lastKnown, source.Name, len(s.Voters())
	case len(lost) == 0:
		return []string{otherManagers}, running[0], 0
	}
	return lost, running[0], max(len(s.Voters()), len(s.Failures))
}

// otherManagers stands for lost managers whose names are not known.
const otherManagers = "the other managers"

// managerAt returns the name of the manager that a client reaches at a host, or else the host.
func managerAt(s *state.Swarm, host string) string {
	address := strings.TrimPrefix(host, "tcp://")
	name, _, _ := net.SplitHostPort(address) // empty for a socket
	for _, n := range s.Voters() {
		if n.GetManager().GetAddress() == address || n.Name == name {
			return n.Name
		}
	}
	if name == "" {
		return "this manager"
	}
	return name
}

// maxAllNodes is the number of nodes up to which the first page lists all.
const maxAllNodes = 40

// overviewNodes returns a row for each node, or else a comb and rows for the nodes that need a look.
func overviewNodes(s *state.Swarm) (picture template.HTML, rows []nodeRow, note string) {
	var hexes []hex
	for _, n := range s.Nodes {
		row := newNodeRow(s, n)
		rows, hexes = append(rows, row), append(hexes, row.Hex)
	}
	if len(rows) <= maxAllNodes {
		return "", rows, ""
	}
	loud := state.Where(loudFirst(rows), func(n nodeRow) bool { return n.urgency() < quiet })
	note = "Only the nodes that need a look are listed."
	if len(loud) > maxRows/2 {
		note = fmt.Sprintf("%s nodes need a look, and the first %d are listed.", summary.Number(len(loud)), maxRows/2)
	}
	if len(hexes) > maxComb {
		note += " The picture has the first " + summary.Count(maxComb, "node") + "."
	}
	return comb(hexes), atMost(loud, maxRows/2), note
}
