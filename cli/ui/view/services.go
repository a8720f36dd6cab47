package view

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/ui/state"
	"github.com/skep-project/skep/cli/ui/summary"
	"github.com/skep-project/skep/internal/natural"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A serviceTable lists services, in a group for each stack.
type serviceTable struct {
	Groups []group
	More   *link
	// Note counts the services that need a look and have no row.
	Note string
}

type group struct {
	ID    string
	Stack link // without a text, the group has no heading
	Note  string
	Rows  []serviceRow
}

// A serviceRow is a service, or all services of a stack together.
type serviceRow struct {
	ID, Name, FullName, Path string
	Icon                     icon
	Cells                    cells
	Note, Count, CPUs        string
	Memory, Ports, AllPorts  string
	Version, Changed         string
}

const (
	// maxAllServices is the number of services up to which the first page lists all.
	maxAllServices = 40
	// maxRows limits its rows if there are more.
	maxRows = 24
	// maxNote limits the characters of a note in a row.
	maxNote = 44
	// maxRowPorts limits the ports in a row. The others are counted.
	maxRowPorts = 3
)

// overviewTable lists all services, or else those that are not quiet and then a row for each stack.
func overviewTable(s *state.Swarm) serviceTable {
	if len(s.Services) <= maxAllServices {
		return serviceTable{Groups: groups(s, worstFirst(s.Services))}
	}
	loud := state.Where(s.Services, func(s *state.Service) bool { return urgency(s) < quiet })
	more := len(loud) - maxRows
	loud = atMost(worstFirst(loud), maxRows)
	table := serviceTable{Groups: groups(s, loud), More: &link{Text: "All " + summary.Count(len(s.Services), "service"), Path: "/services"}}
	if more > 0 {
		table.Note = summary.Count(more, "more service") + summary.Verb(more, " needs a look, and is", " need a look, and are") + " not shown."
	}
	rest := group{ID: "stacks", Stack: link{Text: summary.Count(len(s.Stacks), "stack")}}
	for _, stack := range atMost(s.Stacks, maxRows-len(loud)) {
		rest.Rows = append(rest.Rows, stackRow(s, stack))
	}
	if len(rest.Rows) < len(s.Stacks) {
		rest.Note = "the first " + summary.Number(len(rest.Rows))
	}
	if len(rest.Rows) > 0 {
		table.Groups = append(table.Groups, rest)
	}
	return table
}

// pagedTable lists a part of the services, the worst first.
func pagedTable(r Request, services []*state.Service) serviceTable {
	byStack := slices.SortedStableFunc(slices.Values(services), func(a, b *state.Service) int { return natural.Compare(a.Stack, b.Stack) })
	part, next := paged(r, worstFirst(byStack))
	return serviceTable{Groups: groups(r.Swarm, part), More: next}
}

// quiet is the urgency of a service that needs no look.
const quiet = 3

// urgency is lowest for the services that come first.
func urgency(s *state.Service) int { return urgencyOf(serviceIcon(s)) }

func urgencyOf(i icon) int {
	if at := slices.Index([]icon{iconBad, iconWait, iconMove}, i); at >= 0 {
		return at
	}
	return quiet
}

func worstFirst(services []*state.Service) []*state.Service {
	urgencies := make(map[*state.Service]int, len(services))
	for _, s := range services {
		urgencies[s] = urgency(s)
	}
	return slices.SortedStableFunc(slices.Values(services), func(a, b *state.Service) int { return cmp.Compare(urgencies[a], urgencies[b]) })
}

// groups returns a group for each stack, in the order of their first services.
func groups(s *state.Swarm, services []*state.Service) (all []group) {
	places := map[string]int{}
	for _, svc := range services {
		if _, known := places[svc.Stack]; !known {
			places[svc.Stack], all = len(all), append(all, newGroup(s, s.Stack(svc.Stack)))
		}
		g := &all[places[svc.Stack]]
		g.Rows = append(g.Rows, newServiceRow(s, svc))
	}
	return all
}

func newGroup(s *state.Swarm, stack *state.Stack) group {
	g, tasks := group{ID: "g-" + stack.Name}, 0
	for _, s := range stack.Services {
		tasks += s.Wanted()
	}
	switch g.Note = summary.Count(tasks, "task"); {
	case stack.Name != "":
		g.Stack = link{Text: stack.Name, Path: stackPath(stack.Name)}
		g.Note += deploymentSuffix(stack)
	case len(s.Stacks) > 1:
		g.Stack = link{Text: stackName("")}
	}
	return g
}

func stackName(name string) string { return cmp.Or(name, "Without a stack") }

func serviceIcon(s *state.Service) icon {
	switch {
	case s.Trouble == state.TaskWaits:
		return iconWait
	case s.Trouble != state.NoTrouble, len(s.In(state.Lost)) > 0:
		return iconBad
	case s.AwaitsPromotion(), s.Status.GetLeftOut() > 0:
		return iconWait
	case s.Updating(), s.GetService().GetRemoving(), s.Up() < s.Needed():
		return iconMove
	case s.Wanted() == 0 && !s.IsJob():
		return iconOff
	}
	return iconOK
}

// cellsOf returns the cells of a service, also for slots that have no task yet.
func cellsOf(s *state.Service) (c cells) {
	for _, slo := range s.Slots {
		if slo.Phase != state.Done {
			c = append(c, slo.Phase)
		}
	}
	const maxMissing = 100_000 // a user can ask for any number
	for range min(maxMissing, s.Needed()-len(c)) {
		c = append(c, state.Starting)
	}
	return c
}

func newServiceRow(s *state.Swarm, svc *state.Service) serviceRow {
	ports := openPorts(svc)
	row := serviceRow{
		ID: "s-" + svc.Name, Name: svc.ShortName(), FullName: svc.Name, Path: servicePath(svc.Name), Icon: serviceIcon(svc), Cells: cellsOf(svc),
		Note: cut(serviceNote(svc), maxNote), Count: fraction(svc.Up(), svc.Needed()), CPUs: cpus(svc.Usage, 1), Memory: summary.Bytes(svc.Usage.Memory),
		Ports: strings.Join(shortened(ports, maxRowPorts, plusMore), " "), Version: summary.ServiceVersion(svc), Changed: summary.Age(s.Since(svc.GetService().GetMeta().GetUpdatedAt())),
	}
	if len(ports) > maxRowPorts {
		row.AllPorts = cut(strings.Join(ports, " "), maxOutputLine)
	}
	if svc.IsIdle() {
		row.Count = ""
		if svc.LastRun().GetState() == modelv1.JobRunState_JOB_RUN_STATE_COMPLETED {
			row.Count = "done"
		}
	}
	return row
}

func stackRow(s *state.Swarm, stack *state.Stack) serviceRow {
	row := serviceRow{ID: "k-" + stack.Name, Name: stackName(stack.Name), Path: stackPath(stack.Name), Icon: serviceIcon(worstFirst(stack.Services)[0])}
	var usage state.Usage
	up, wanted, changed := 0, 0, int64(0)
	for _, s := range stack.Services {
		row.Cells, usage = append(row.Cells, cellsOf(s)...), usage.Plus(s.Usage)
		up, wanted, changed = up+s.Up(), wanted+s.Needed(), max(changed, s.GetService().GetMeta().GetUpdatedAt())
	}
	row.Note, row.Count = summary.Count(len(stack.Services), "service")+deploymentSuffix(stack), fraction(up, wanted)
	if d := stack.Deployment; summary.IsNotable(d) && urgencyOf(row.Icon) == quiet {
		row.Icon = deploymentIcon(d)
	}
	row.CPUs, row.Memory, row.Changed = cpus(usage, 1), summary.Bytes(usage.Memory), summary.Age(s.Since(changed))
	return row
}

// serviceNote returns the most important thing about a service, in a few words.
func serviceNote(s *state.Service) string {
	switch worst := worstSlots(s.Slots); {
	case s.GetService().GetRemoving():
		return "is being removed"
	case s.Trouble == state.UpdatePaused, s.Trouble == state.RunFailed:
		return summary.Trouble(s)
	case s.Trouble == state.TaskFails:
		return summary.Slot(worst[0]) + " on " + worst[0].Failure.GetNodeName()
	case s.AwaitsPromotion() && s.Trouble == state.NoTrouble:
		return "canary waits for its promotion"
	case s.Updating() && s.Trouble == state.NoTrouble:
		return summary.Number(len(s.In(state.Running))) + " of " + summary.Number(s.Wanted()) + " updated"
	case len(worst) > 0 && worst[0].Phase < state.Outdated:
		return summary.Slot(worst[0])
	case s.Trouble != state.NoTrouble:
		return cmp.Or(s.GetService().GetRefusal(), summary.Trouble(s))
	case s.GetNextRun() != 0:
		return "next run at " + time.Unix(0, s.GetNextRun()).UTC().Format("2 Jan 15:04")
	case s.Spec().GetExclusive():
		return "exclusive"
	case s.IsGlobal():
		return "one on each node"
	}
	return ""
}

// worstSlots returns the slots, the worst first.
func worstSlots(slots []*state.Slot) []*state.Slot {
	return slices.SortedStableFunc(slices.Values(slots), func(a, b *state.Slot) int { return cmp.Compare(a.Phase, b.Phase) })
}

// openPorts returns the published ports of a service, and those that its tasks have on their nodes.
func openPorts(s *state.Service) []string {
	return summary.Names(formatter.PortRanges(slices.Concat(s.Spec().GetPorts(), s.GetTemplate().GetHostPorts())), portName)
}

func portName(r formatter.PortRange) string {
	return strings.TrimSuffix(r.Published()+"/"+r.Protocol(), "/tcp") + limitNote(r)
}

// limitNote marks ports for some clients only.
func limitNote(r formatter.PortRange) string {
	if len(r.From()) == 0 {
		return ""
	}
	return " (limited)"
}

func fraction(part, whole int) string { return summary.Number(part) + "/" + summary.Number(whole) }

// cpus formats the CPU values of a usage, or returns "" if there are no values.
func cpus(u state.Usage, decimals int) string {
	if u == (state.Usage{}) {
		return ""
	}
	if u.CPUs >= 100 {
		decimals = 0
	}
	return fmt.Sprintf("%.*f", decimals, u.CPUs)
}

// Services is the list of all services.
func Services(r Request) *Page {
	h := head{Path: []link{{Text: "Services", Path: "/"}}, First: "All services", Second: summary.Stack(&state.Stack{Services: r.Swarm.Services})}
	return r.page("all-services", "/", "All services", h, struct {
		Deployments deploymentNotes
		Table       serviceTable
		Command     string
	}{newDeploymentNotes(r.Swarm), pagedTable(r, r.Swarm.Services), r.command("ctl service ls")})
}
