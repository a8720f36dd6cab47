package view

import (
	"cmp"
	"fmt"
	"math"
	"slices"

	"github.com/skep-project/skep/cli/ui/state"
	"github.com/skep-project/skep/cli/ui/summary"
	"github.com/skep-project/skep/internal/clusterspec"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// A reach is the picture of who reaches whom: a vertical line is a network, and a dot on it a service. The services are
// ordered by the number of networks between them and an open port, and the networks in the order in which a visitor
// from outside would get to them.
type reach struct {
	Networks []column
	Groups   []reachGroup
	// Note says what is left out.
	Note string
}

type column struct {
	Name string
	Kind networkKind
}

// A networkKind is also a class. The zero value is an ordinary network.
type networkKind string

const (
	// internal networks have no way out.
	internal networkKind = "internal"
	// isolated networks connect no two services.
	isolated networkKind = "isolated"
)

type reachGroup struct {
	Title string
	// Lines continue the networks beside the title.
	Lines []crossing
	Rows  []reachRow
}

type reachRow struct {
	link
	Ports     []string
	Networks  []string // those that connect it to other services
	Crossings []crossing
}

// A crossing is the place of a service on the line of a network.
type crossing struct {
	column
	// On is true for a member. Up and Down continue the line. Lead is the thin line from its name to its first member.
	On, Up, Down, Lead bool
}

// unreached is the number of steps to a service to which no open port leads.
const unreached = math.MaxInt

// maxColumns and maxReachRows limit the picture. It keeps the networks and services nearest to an open port.
const (
	maxColumns   = 12
	maxReachRows = 60
	// maxReachPorts limits the ports of a row. The others are counted.
	maxReachPorts = 12
)

func networkKinds(s *state.Swarm) map[string]networkKind {
	kinds := map[string]networkKind{}
	for _, n := range s.Networks {
		if spec := n.GetSpec(); spec.GetIsolated() {
			kinds[spec.GetName()] = isolated
		} else if spec.GetInternal() {
			kinds[spec.GetName()] = internal
		}
	}
	return kinds
}

func usesHostNetwork(s *state.Service) bool { return len(s.GetTemplate().GetNetworks()) == 0 }

// networksOf returns the names of the networks of a service's template.
func networksOf(s *state.Service) (names []string) {
	for _, m := range s.GetTemplate().GetNetworks() {
		if at := slices.IndexFunc(s.GetNetworks(), func(n *controlv1.NetworkSummary) bool { return string(n.GetId()) == string(m.GetNetwork()) }); at >= 0 {
			names = append(names, s.GetNetworks()[at].GetName())
		}
	}
	return names
}

// entrances returns the open ports of a service, or "host" if all its ports are open.
func entrances(s *state.Service) []string {
	if usesHostNetwork(s) {
		return []string{clusterspec.HostNetwork}
	}
	return shortened(openPorts(s), maxReachPorts, plusMore)
}

// walk returns the steps from an open port to each service, and all networks in the order in which they are reached.
func walk(services []*state.Service, kinds map[string]networkKind) (steps map[*state.Service]int, networks []string) {
	steps, members := map[*state.Service]int{}, map[string][]*state.Service{}
	var queue []*state.Service
	for _, s := range services {
		if steps[s] = unreached; len(entrances(s)) > 0 {
			steps[s], queue = 0, append(queue, s)
		}
		for _, name := range networksOf(s) {
			members[name] = append(members[name], s)
		}
	}
	for ; len(queue) > 0; queue = queue[1:] {
		for _, name := range networksOf(queue[0]) {
			if kinds[name] == isolated || slices.Contains(networks, name) {
				continue
			}
			networks = append(networks, name)
			for _, s := range state.Where(members[name], func(svc *state.Service) bool { return steps[svc] == unreached }) {
				steps[s], queue = steps[queue[0]]+1, append(queue, s)
			}
		}
	}
	for _, s := range services {
		networks = append(networks, state.Where(networksOf(s), func(name string) bool { return !slices.Contains(networks, name) })...)
	}
	return steps, networks
}

// newReach returns the picture of some services. Their steps count from the open ports of the whole swarm.
func newReach(s *state.Swarm, services []*state.Service) (r reach) {
	kinds := networkKinds(s)
	steps, order := walk(s.Services, kinds)
	firstNetwork, used := map[*state.Service]int{}, map[string]bool{}
	for _, s := range services {
		firstNetwork[s] = len(order)
		for _, name := range networksOf(s) {
			firstNetwork[s], used[name] = min(firstNetwork[s], slices.Index(order, name)), true
		}
	}
	order = state.Where(order, func(name string) bool { return used[name] })
	if len(order) > maxColumns || len(services) > maxReachRows {
		r.Note = fmt.Sprintf("%d of %s and %d of %s are shown.", min(len(services), maxReachRows), summary.Count(len(services), "service"),
			min(len(order), maxColumns), summary.Count(len(order), "network"))
	}
	for _, name := range atMost(order, maxColumns) {
		r.Networks = append(r.Networks, column{name, kinds[name]})
	}
	services = atMost(slices.SortedStableFunc(slices.Values(services), func(a, b *state.Service) int {
		return cmp.Or(cmp.Compare(steps[a], steps[b]), cmp.Compare(firstNetwork[a], firstNetwork[b]))
	}), maxReachRows)
	for i, row := range reachRows(services, r.Networks) {
		r.add(stepsTitle(steps[services[i]]), row)
	}
	return r
}

// add adds a row to the last group, or to a new one if the title differs.
func (r *reach) add(title string, row reachRow) {
	if len(r.Groups) == 0 || r.Groups[len(r.Groups)-1].Title != title {
		g := reachGroup{Title: title}
		for _, c := range row.Crossings {
			g.Lines = append(g.Lines, crossing{column: c.column, Up: c.Up, Down: c.Up, Lead: c.Lead})
		}
		r.Groups = append(r.Groups, g)
	}
	g := &r.Groups[len(r.Groups)-1]
	g.Rows = append(g.Rows, row)
}

func stepsTitle(steps int) string {
	if steps == unreached {
		return "No open port leads here"
	}
	return [...]string{"Open on the nodes", "One step behind", "Two steps behind", "Three or more steps behind"}[min(steps, 3)]
}

func reachRows(services []*state.Service, columns []column) []reachRow {
	rows := make([]reachRow, len(services))
	for i, s := range services {
		rows[i] = reachRow{link: link{Text: s.Name, Path: servicePath(s.Name)}, Ports: entrances(s)}
	}
	for _, c := range columns {
		member := func(s *state.Service) bool { return slices.Contains(networksOf(s), c.Name) }
		first, last := slices.IndexFunc(services, member), -1
		for i, s := range services {
			if member(s) {
				last = i
			}
		}
		for i, s := range services {
			x := crossing{column: c, On: member(s)}
			if c.Kind != isolated {
				x.Up, x.Down, x.Lead = first < i && i <= last, first <= i && i < last, i <= first
				if x.On {
					rows[i].Networks = append(rows[i].Networks, c.Name)
				}
			}
			rows[i].Crossings = append(rows[i].Crossings, x)
		}
	}
	return rows
}
