package view

import (
	"cmp"
	"fmt"
	"html/template"
	"slices"
	"strings"
	"time"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/ui/action"
	"github.com/skep-project/skep/cli/ui/state"
	"github.com/skep-project/skep/cli/ui/summary"
	"github.com/skep-project/skep/internal/floatingspec"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

type nodeRow struct {
	ID, Name, Path string
	Hex            hex
	ShowName       bool
	// Role is empty for a worker. Condition is empty if the node is active and has no fault.
	Role, Condition string
	Absent          bool
	CPU, Memory     percent
	Tasks           string
	Address, Labels string
	Certificate     string
	// Floating has the floating addresses that the node holds.
	Floating []string
}

// maxLabels limits the characters of a node's labels in a row.
const maxLabels = 40

func newNodeRow(s *state.Swarm, n *state.Node) nodeRow {
	row := nodeRow{
		ID: "n-" + n.Ref, Name: n.Name, Path: nodePath(n), Hex: hexReady, Absent: n.Absent(), Role: role(s, n), Tasks: summary.Number(summary.TasksUp(n)),
		Address: n.GetNode().GetDescription().GetAddress(), Labels: cut(labels(n), maxLabels), Floating: floatingspec.HeldBy(n.GetNode()),
	}
	if row.CPU, row.Memory = shares(n.Usage, n.Capacity()); n.Host != nil {
		row.CPU, row.Memory = percentOf(n.Host.CPU, 1), percentOf(n.Host.Memory, 1)
	}
	if c := n.GetNode().GetCurrent(); c != nil {
		row.Certificate = strings.TrimPrefix(summary.CertificateEnd(s, n), "expires in ")
	}
	switch faults := n.FaultsWhilePresent(); {
	case n.Missed() && len(faults) == 0:
		row.Hex, row.Condition = hexDown, summary.Absence(s, n)
	case len(faults) > 0:
		row.Hex, row.Condition = hexWarn, faults[0].Name
	case n.Presence != state.Present:
		row.Hex, row.Condition = hexOff, summary.Absence(s, n)
	case n.Drained():
		row.Hex, row.Condition = hexOff, "drained"
	case n.Availability() == modelv1.Availability_AVAILABILITY_PAUSE:
		row.Hex, row.Condition = hexOff, "paused"
	case n == s.Leader():
		row.Hex = hexLeader
	}
	return row
}

func labels(n *state.Node) string {
	return strings.Join(formatter.Labels(n.GetNode().GetSpec().GetLabels()), " ")
}

func role(s *state.Swarm, n *state.Node) string {
	switch m := n.GetManager(); {
	case m == nil:
		return ""
	case m.GetWitness():
		return "witness"
	case m.GetLeader() && s.Contact == state.Live:
		return "leader"
	}
	return "manager"
}

// urgency orders the rows of nodes in the same way as the rows of services.
func (n nodeRow) urgency() int {
	switch {
	case n.Hex == hexDown:
		return 0
	case n.Hex == hexWarn:
		return 1
	case n.Hex == hexOff, max(n.CPU, n.Memory) >= nearlyFull:
		return 2
	}
	return quiet
}

func loudFirst(rows []nodeRow) []nodeRow {
	return slices.SortedStableFunc(slices.Values(rows), func(a, b nodeRow) int { return cmp.Compare(a.urgency(), b.urgency()) })
}

// Nodes is the list of all nodes.
func Nodes(r Request) *Page {
	var rows []nodeRow
	for _, n := range r.Swarm.Nodes {
		rows = append(rows, newNodeRow(r.Swarm, n))
	}
	if len(rows) > maxAllNodes {
		rows = loudFirst(rows)
	}
	rows, next := paged(r, rows)
	lines := summary.Nodes(r.Swarm)
	if r.Swarm.Contact != state.Live {
		lines = summary.Swarm(r.Swarm)
	}
	h := headOf(lines)
	h.Actions = r.actions(action.Target{})
	return r.page("nodes", "/nodes", "Nodes", h, struct {
		Rows            []nodeRow
		More            *link
		Command         string
		HasCertificates bool
		Volumes         []setting
	}{rows, next, r.command("ctl node ls"), !r.Swarm.InTeams, volumeRows("Cluster volume", r.Details.ClusterVolumes)})
}

type nodePage struct {
	nodeRow
	Why          *why
	Faults       []faultRow
	HasCondition bool
	Slots        []slotRow
	MoreSlots    string
	Events       []eventRow
	Machine      []setting
	Gauges       []gauge
	Certificate  *certificate
	Links        []nodeLinkRow
	Command      string
	// MoreEvents and MoreLinks count what the lists leave out.
	MoreEvents, MoreLinks string
}

// A faultRow is a fault on the page of its node.
type faultRow struct{ Name, Text, Next string }

func faultRows(r Request, n *state.Node) (rows []faultRow) {
	for _, f := range n.FaultsWhilePresent() {
		if !f.OnHost {
			f.Command = r.command(f.Command)
		}
		rows = append(rows, faultRow{Name: f.Name, Text: f.Text, Next: summary.NextStep(f)})
	}
	return rows
}

// A gauge shows how much of a resource is used.
type gauge struct {
	Name, Note string
	Used       percent
}

func gauges(n *state.Node) []gauge {
	cpu, memory := shares(n.Usage, n.Capacity())
	cpus, bytes := fmt.Sprintf("of %g", n.Capacity().CPUs), "of "+summary.Bytes(n.Capacity().Memory)
	switch {
	case n.Absent():
		return nil
	case n.Host == nil:
		return []gauge{{"CPU", cpus + ", by tasks", cpu}, {"Memory", bytes + ", by tasks", memory}}
	}
	all := []gauge{
		{"CPU", fmt.Sprintf("%s; tasks %d %%", cpus, cpu), percentOf(n.Host.CPU, 1)},
		{"Memory", fmt.Sprintf("%s; tasks %d %%", bytes, memory), percentOf(n.Host.Memory, 1)},
	}
	if n.Host.DiskSize > 0 {
		all = append(all, gauge{"Disk", "of " + summary.Bytes(n.Host.DiskSize), percentOf(n.Host.Disk, 1)})
	}
	return all
}

type certificate struct {
	Valid, Issued, Renewal string
	Life                   template.HTML
}

type nodeLinkRow struct{ Name, Received, Sent, Handshake string }

// maxNodeEvents limits the events on the page of a node.
const maxNodeEvents = 12

// Node is the page of a node.
func Node(r Request) *Page {
	s, n := r.Swarm, r.Swarm.Node(r.Ref)
	if n == nil {
		return NotFound(r, "node "+r.Ref)
	}
	entries := summary.NodeHistory(s.Events, n.Name)
	body := nodePage{
		nodeRow: newNodeRow(s, n), Why: newWhy(r, n.Missed()), Faults: faultRows(r, n), Events: recentRows(s, atMost(entries, maxNodeEvents)),
		Gauges: gauges(n), Machine: slices.Concat(machine(s, n), nodePlugins(n), shortened(attachments(r.Details.ClusterVolumes), maxRows, moreSettings)),
		Certificate: newCertificate(s, n), Links: nodeLinks(s, r.Details.Network), Command: r.command("ctl node inspect --pretty " + n.Ref),
	}
	body.MoreEvents = notShown(len(entries)-len(body.Events), "event")
	body.MoreLinks = notShown(len(r.Details.Network.GetNetwork().GetLinks())-len(body.Links), "link")
	body.HasCondition = len(body.Faults) > 0 || n.Presence == state.Present && !s.InTeams && body.Why == nil
	body.Slots, body.MoreSlots = slotRows(s, worstSlots(n.Slots))
	h := head{Path: []link{{Text: "Nodes", Path: "/nodes"}}, Hex: body.Hex, First: n.Name, Second: summary.Node(s, n, body.Why != nil), Actions: r.actions(action.Target{Node: n})}
	p := r.page("node", "/nodes", n.Name, h, body)
	p.Frame.Notice = summary.Swarm(s).Node != n
	return p
}

func machine(s *state.Swarm, n *state.Node) []setting {
	d := n.GetNode().GetDescription()
	return filled([]setting{
		{Name: "Role", Text: cmp.Or(role(s, n), "worker")},
		{Name: "Address", Text: d.GetAddress()},
		{Name: "Floating address", Text: strings.Join(floatingspec.HeldBy(n.GetNode()), ", ")},
		{Name: "Labels", Text: labels(n)},
		{Name: "System", Text: strings.TrimSpace(d.GetOs() + " " + d.GetArchitecture())},
		{Name: "Skep", Text: d.GetVersion(), Note: d.GetRuntime()},
	})
}

// newCertificate returns nil if the node has none.
func newCertificate(s *state.Swarm, n *state.Node) *certificate {
	c := n.GetNode().GetCurrent()
	if c.GetNotAfter() <= c.GetIssuedAt() {
		return nil
	}
	issued, end, now := time.Unix(0, c.GetIssuedAt()).UTC(), time.Unix(0, c.GetNotAfter()).UTC(), time.Unix(0, s.Now)
	from, to := ca.RenewWindow(issued, end)
	share := func(t time.Time) percent { return percentOf(t.Sub(issued).Seconds(), end.Sub(issued).Seconds()) }
	out := &certificate{
		Valid: "It " + summary.CertificateEnd(s, n) + ", on " + end.Format("2 January 2006") + ".", Issued: "Issued " + issued.Format("2 Jan"),
		Renewal: "Its renewal is overdue", Life: life(share(now), share(from), share(to)),
	}
	if now.Before(to) {
		out.Renewal = "Renews by itself within " + summary.Age(to.Sub(now))
	}
	return out
}

func nodeLinks(s *state.Swarm, resp *controlv1.CheckNodeNetworkResponse) (rows []nodeLinkRow) {
	for _, l := range atMost(resp.GetNetwork().GetLinks(), maxRows) {
		row := nodeLinkRow{Name: cmp.Or(resp.GetNodeNames()[l.GetNode()], l.GetAddress()), Received: summary.Bytes(l.GetReceivedBytes()), Sent: summary.Bytes(l.GetSentBytes())}
		if at := l.GetLastHandshake(); at != 0 {
			row.Handshake = summary.Age(s.Since(at))
		}
		rows = append(rows, row)
	}
	return rows
}
