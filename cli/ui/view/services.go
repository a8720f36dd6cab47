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
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A serviceTable lists services, in a group for each stack.
type serviceTable struct {
	Groups []group
	More   *link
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
	Memory, Ports            string
	Version, Changed         string
}

const (
	// maxAllServices is the number of services up to which the first page lists all.
	maxAllServices = 40
	// maxRows limits its rows if there are more.
	maxRows = 24
	// maxNote limits the characters of a note in a row.
	maxNote = 44
)

// overviewTable lists all services, or else those that are not quiet and then a row for each stack.
func overviewTable(s *state.Swarm) serviceTable {
	if len(s.Services) <= maxAllServices {
		return serviceTable{Groups: groups(s, worstFirst(s.Services))}
	}
	loud := state.Where(s.Services, func(v *state.Service) bool { return urgency(v) < quiet })
	loud = atMost(worstFirst(loud), maxRows)
	table := serviceTable{Groups: groups(s, loud), More: &link{Text: "All " + summary.Count(len(s.Services), "service"), Path: "/services"}}
	rest := group{ID: "stacks", Stack: link{Text: summary.Count(len(s.Stacks), "stack")}}
	for _, k := range atMost(s.Stacks, maxRows-len(loud)) {
		rest.Rows = append(rest.Rows, stackRow(s, k))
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
	byStack := slices.SortedStableFunc(slices.Values(services), func(a, b *state.Service) int { return formatter.CompareNatural(a.Stack, b.Stack) })
	part, next := paged(r, worstFirst(byStack))
	return serviceTable{Groups: groups(r.Swarm, part), More: next}
}

// quiet is the urgency of a service that needs no look.
const quiet = 3

// urgency is lowest for the services that come first.
func urgency(v *state.Service) int { return urgencyOf(serviceIcon(v)) }

func urgencyOf(i icon) int {
	if at := slices.Index([]icon{iconBad, iconWait, iconMove}, i); at >= 0 {
		return at
	}
	return quiet
}

func worstFirst(services []*state.Service) []*state.Service {
	urgencies := make(map[*state.Service]int, len(services))
	for _, v := range services {
		urgencies[v] = urgency(v)
	}
	return slices.SortedStableFunc(slices.Values(services), func(a, b *state.Service) int { return cmp.Compare(urgencies[a], urgencies[b]) })
}

// groups returns a group for each stack, in the order of their first services.
func groups(s *state.Swarm, services []*state.Service) (all []group) {
	places := map[string]int{}
	for _, v := range services {
		if _, known := places[v.Stack]; !known {
			places[v.Stack], all = len(all), append(all, newGroup(s, s.Stack(v.Stack)))
		}
		g := &all[places[v.Stack]]
		g.Rows = append(g.Rows, newServiceRow(s, v))
	}
	return all
}

func newGroup(s *state.Swarm, k *state.Stack) group {
	g, tasks := group{ID: "g-" + k.Name}, 0
	for _, v := range k.Services {
		tasks += v.Wanted()
	}
	switch g.Note = summary.Count(tasks, "task"); {
	case k.Name != "":
		g.Stack = link{Text: k.Name, Path: stackPath(k.Name)}
	case len(s.Stacks) > 1:
		g.Stack = link{Text: stackName("")}
	}
	return g
}

func stackName(name string) string { return cmp.Or(name, "Without a stack") }

func serviceIcon(v *state.Service) icon {
	switch {
	case v.Trouble == state.TaskWaits:
		return iconWait
	case v.Trouble != state.NoTrouble, len(v.In(state.Lost)) > 0:
		return iconBad
	case v.Updating(), v.GetService().GetRemoving(), v.Up() < v.Wanted():
		return iconMove
	case v.Wanted() == 0 && !v.IsJob():
		return iconOff
	}
	return iconOK
}

// cellsOf returns the cells of a service, also for slots that have no task yet.
func cellsOf(v *state.Service) (c cells) {
	for _, t := range v.Slots {
		if t.Phase != state.Done {
			c = append(c, t.Phase)
		}
	}
	const maxMissing = 100_000 // a user can ask for any number
	for range min(maxMissing, v.Wanted()-len(v.Slots)) {
		c = append(c, state.Starting)
	}
	return c
}

func newServiceRow(s *state.Swarm, v *state.Service) serviceRow {
	row := serviceRow{
		ID: "s-" + v.Name, Name: v.ShortName(), FullName: v.Name, Path: servicePath(v.Name), Icon: serviceIcon(v), Cells: cellsOf(v),
		Note: cut(serviceNote(v), maxNote), Count: fraction(v.Up(), v.Wanted()), CPUs: cpus(v.Usage, 1), Memory: summary.Bytes(v.Usage.Memory),
		Ports: strings.Join(atMost(openPorts(v), 3), " "), Version: summary.ServiceVersion(v), Changed: summary.Age(s.Since(v.GetService().GetMeta().GetUpdatedAt())),
	}
	if v.IsJob() && v.Wanted() == 0 {
		row.Count = ""
		if v.LastRun().GetState() == modelv1.JobRunState_JOB_RUN_STATE_COMPLETED {
			row.Count = "done"
		}
	}
	return row
}

func stackRow(s *state.Swarm, k *state.Stack) serviceRow {
	row := serviceRow{ID: "k-" + k.Name, Name: stackName(k.Name), Path: stackPath(k.Name), Icon: serviceIcon(worstFirst(k.Services)[0])}
	var usage state.Usage
	up, wanted, changed := 0, 0, int64(0)
	for _, v := range k.Services {
		row.Cells, usage = append(row.Cells, cellsOf(v)...), usage.Plus(v.Usage)
		up, wanted, changed = up+v.Up(), wanted+v.Wanted(), max(changed, v.GetService().GetMeta().GetUpdatedAt())
	}
	row.Note, row.Count = summary.Count(len(k.Services), "service"), fraction(up, wanted)
	row.CPUs, row.Memory, row.Changed = cpus(usage, 1), summary.Bytes(usage.Memory), summary.Age(s.Since(changed))
	return row
}

// serviceNote returns the most important thing about a service, in a few words.
func serviceNote(v *state.Service) string {
	switch worst := worstSlots(v.Slots); {
	case v.GetService().GetRemoving():
		return "is being removed"
	case v.Trouble == state.UpdatePaused, v.Trouble == state.RunFailed:
		return summary.Trouble(v)
	case v.Trouble == state.TaskFails:
		return summary.Slot(worst[0]) + " on " + worst[0].Failure.GetNodeName()
	case v.Updating() && v.Trouble == state.NoTrouble:
		return summary.Number(len(v.In(state.Running))) + " of " + summary.Number(v.Wanted()) + " updated"
	case len(worst) > 0 && worst[0].Phase < state.Outdated:
		return summary.Slot(worst[0])
	case v.Trouble != state.NoTrouble:
		return v.GetService().GetRefusal()
	case v.GetNextRun() != 0:
		return "next run at " + time.Unix(0, v.GetNextRun()).UTC().Format("2 Jan 15:04")
	case v.Spec().GetExclusive():
		return "exclusive"
	case v.IsGlobal():
		return "one on each node"
	}
	return ""
}

// worstSlots returns the slots, the worst first.
func worstSlots(slots []*state.Slot) []*state.Slot {
	return slices.SortedStableFunc(slices.Values(slots), func(a, b *state.Slot) int { return cmp.Compare(a.Phase, b.Phase) })
}

// openPorts returns the published ports of a service, and those that its tasks have on their nodes.
func openPorts(v *state.Service) (ports []string) {
	for _, r := range formatter.PortRanges(slices.Concat(v.Spec().GetPorts(), v.GetTemplate().GetHostPorts())) {
		ports = append(ports, strings.TrimSuffix(r.Published()+"/"+r.Protocol(), "/tcp"))
	}
	return ports
}

func fraction(part, whole int) string { return summary.Number(part) + "/" + summary.Number(whole) }

// cpus formats the processors of a usage, or returns "" if there are no values.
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
		Table   serviceTable
		Command string
	}{pagedTable(r, r.Swarm.Services), r.command("ctl service ls")})
}
