package view

import (
	"slices"
	"strings"

	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/ui/state"
	"github.com/skep-project/skep/cli/ui/summary"
	"github.com/skep-project/skep/internal/natural"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

type networkPage struct {
	Reach    reach
	Stacks   []option // only if the swarm is too large for one picture
	Stack    string
	Networks []item
	From, To []option
	Answer   *answer
	Command  string
}

type option struct {
	Value, Text string
	Selected    bool
	// Disabled is true for the option that counts those which are left out.
	Disabled bool
}

func nameOption(name string, selected bool) option {
	return option{Value: name, Text: name, Selected: selected}
}

// An answer says whether one service reaches another.
type answer struct {
	Icon icon
	Text string
}

// Network is the page of all networks. The parameter "stack" selects a part of a large swarm. With "from" and "to" it
// shows Details.Network.
func Network(r Request) *Page {
	s, services, body := r.Swarm, r.Swarm.Services, networkPage{Command: r.command("ctl network ls")}
	if len(services) > maxReachRows || len(s.Networks) > maxColumns && len(s.Stacks) > 1 {
		stack := s.Stack(r.Query.Get("stack"))
		if stack == nil {
			stack = s.Stacks[0]
		}
		services, body.Stack = stack.Services, stack.Name
		for _, o := range s.Stacks {
			body.Stacks = append(body.Stacks, option{Value: o.Name, Text: stackName(o.Name), Selected: o == stack})
		}
	}
	body.Reach = newReach(s, services)
	body.Networks = networkItems(s, body.Reach, body.Stacks == nil)
	if s.InTeams { // they may not use the check
		return r.page("network", "/network", "Network", portsHead(s), body)
	}
	from, to := s.Service(r.Query.Get("from")), s.Service(r.Query.Get("to"))
	for i, s := range services {
		body.From = append(body.From, nameOption(s.Name, s == from))
		body.To = append(body.To, nameOption(s.Name, s == to || to == nil && i == 1))
	}
	body.From, body.To = shortened(body.From, pageRows, moreOptions), shortened(body.To, pageRows, moreOptions)
	if from != nil && to != nil {
		body.Answer, body.Command = newAnswer(r.Details), r.command("ctl network check "+from.Name+" "+to.Name)
	}
	return r.page("network", "/network", "Network", portsHead(s), body)
}

func portsHead(s *state.Swarm) head {
	var ways []string
	open := 0
	for _, svc := range s.Services {
		ranges := formatter.PortRanges(svc.Spec().GetPorts())
		if open += len(svc.Spec().GetPorts()); len(ranges) > 0 {
			ways = append(ways, svc.Name+" has "+summary.List(summary.Names(ranges, portName)))
		}
	}
	h := head{First: "No port is open on every node."}
	if open > 0 {
		h.First = summary.Count(open, "port") + summary.Verb(open, " is", " are") + " open on every node."
		h.Second = strings.Join(atMost(ways, 3), "; ") + ". "
		if more := len(ways) - 3; more > 0 {
			h.Second += summary.Count(more, "more service") + summary.Verb(more, " has", " have") + " ports. "
		}
	}
	if onHost := state.Where(s.Services, usesHostNetwork); len(onHost) > 0 {
		h.Second += summary.List(summary.Names(onHost, summary.ServiceName)) + " can open any port of " + summary.Verb(len(onHost), "its", "their") + " hosts. "
	}
	if s.InTeams {
		h.Second += "Only the ports of your teams count here. "
	}
	h.Second += "The swarm does not know your firewall."
	return h
}

// networkItems lists all networks, or only those in the picture.
func networkItems(s *state.Swarm, picture reach, all bool) (items []item) {
	addresses := map[string]int{}
	for _, svc := range s.Services {
		for _, s := range svc.In(state.Starting, state.Outdated, state.Running) {
			for _, a := range s.Task.GetTask().GetAttachments() {
				addresses[string(a.GetNetwork())]++
			}
		}
	}
	shown := state.Where(s.Networks, func(n *modelv1.Network) bool {
		return all || slices.ContainsFunc(picture.Networks, func(c column) bool { return c.Name == n.GetSpec().GetName() })
	})
	notes, kinds := map[networkKind]string{internal: "no way out", isolated: "connects no two tasks"}, networkKinds(s)
	for _, n := range shown {
		name, tasks := n.GetSpec().GetName(), addresses[string(n.GetId())]
		items = append(items, item{Name: name, Kind: summary.List(n.GetSubnets()), Note: summary.Count(tasks, "task"), Users: notes[kinds[name]], Unused: tasks == 0})
	}
	slices.SortFunc(items, func(a, b item) int { return natural.Compare(a.Name, b.Name) })
	items = atMost(items, maxSlots)
	if more := len(s.Networks) - len(items); more > 0 {
		items = append(items, moreItems(more))
	}
	return items
}

func newAnswer(d Details) *answer {
	switch faults, unchecked := d.Network.GetNetwork().GetFaults(), d.Network.GetNetwork().GetUnchecked(); {
	case d.Err != nil:
		return &answer{iconWarn, "The check has failed: " + d.Err.Error()}
	case d.Network == nil:
		return &answer{iconMove, "The node is being asked."}
	case len(faults) > 0:
		return &answer{iconOff, "No: " + strings.Join(faults, "; ")}
	case len(unchecked) > 0:
		return &answer{iconInfo, "Its node finds nothing in the way, but has not checked " + strings.Join(unchecked, "; ") + "."}
	}
	return &answer{iconOK, "Yes. Its node finds nothing in the way."}
}
