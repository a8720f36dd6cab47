package node

import (
	"context"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/cli/objects"
	"github.com/skep-project/skep/internal/floatingspec"
	"github.com/skep-project/skep/internal/nodefault"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

var table = formatter.Table{
	Columns: []formatter.Column{
		{Field: "ID", Header: "ID"}, {Field: "Self"}, {Field: "Hostname", Header: "HOSTNAME"},
		{Field: "Status", Header: "STATUS"}, {Field: "Availability", Header: "AVAILABILITY"},
		{Field: "ManagerStatus", Header: "MANAGER STATUS"}, {Field: "EngineVersion", Header: "ENGINE VERSION"},
		{Field: "Conditions"},
		{Field: "TLSStatus", Header: "TLS STATUS"}, {Field: "Address", Header: "ADDRESS"}, {Field: "Key", Header: "KEY"},
		{Field: "FloatingAddresses", Header: "FLOATING ADDRESS"},
		{Field: "Faults", Header: "FAULTS"}, {Field: "OtherFaults", Header: "FAULTS"},
	},
	Default: []formatter.Cell{
		{Text: "{{.ID}} {{if .Self}}*{{else}} {{ end }}", Short: "{{truncate .ID 12}}", DropOrder: 2},
		{Text: "{{.Hostname}}", Short: "{{if .Self}}* {{end}}{{.Hostname}}", MinWidth: 12},
		{Text: "{{.Status}}{{if .Conditions}} ({{.Conditions}}){{end}}"}, {Text: "{{.Availability}}", DropOrder: 3}, {Text: "{{.ManagerStatus}}"}, {Text: "{{.EngineVersion}}", DropOrder: 1, MinWidth: 14},
		{Text: "{{.FloatingAddresses}}", OnlyWith: "FloatingAddresses", MinWidth: 16},
		{Text: "{{.OtherFaults}}", OnlyWith: "OtherFaults", MinWidth: 16}, // last, because scripts count the columns before it
	},
	Quiet: "ID",
}

func ls(s *iostreams.Streams) *cli.Command {
	return objects.List[listedNode]{
		Usage: "list the nodes", Filters: formatter.Nodes, Table: table,
		Query: func(ctx context.Context, api *conn.Conn, filter *controlv1.Filter) ([]listedNode, error) {
			nodes, clock, err := conn.ListNodes(ctx, api, filter)
			if err != nil {
				return nil, err
			}
			faults, rows := readFaults(ctx, api, nodes, clock), make([]listedNode, 0, len(nodes))
			for i, n := range nodes {
				rows = append(rows, listedNode{NodeView: n, clock: time.Unix(0, clock), faults: faults[i]})
			}
			return rows, nil
		},
		Name: func(n listedNode) string { return hostname(n.NodeView) },
		ID:   func(n listedNode) []byte { return n.GetNode().GetId() },
		Row:  row,
	}.Command(s)
}

// listedNode is a node, its faults and the clock of the manager that listed it.
type listedNode struct {
	*controlv1.NodeView
	clock  time.Time
	faults []nodefault.Fault
}

func row(n listedNode) formatter.Row {
	return formatter.Row{
		"ID":            formatter.ID(n.GetNode().GetId()),
		"Self":          n.GetSelf(),
		"Hostname":      hostname(n.NodeView),
		"Status":        formatter.NodeState(n.GetNode()),
		"Conditions":    conditions(n.GetNode()),
		"Availability":  formatter.Title(availability(n.GetNode())),
		"ManagerStatus": managerStatus(n.GetManager()),
		"EngineVersion": n.GetNode().GetDescription().GetVersion(),
		"TLSStatus":     tlsStatus(n.GetNode(), n.clock),
		"Address":       address(n.GetNode()),
		"Key":           fingerprint(n.GetNode()),

		"FloatingAddresses": strings.Join(floatingspec.HeldBy(n.GetNode()), ", "),
		"Faults":            joinFaults(n.faults, ",", func(f nodefault.Fault) string { return string(f.Code) }),
		"OtherFaults":       joinFaults(otherFaults(n.faults), ", ", func(f nodefault.Fault) string { return f.Name }),
	}
}

// conditions returns the conditions of a node that sends heartbeats. Those of other nodes
// are out of date.
func conditions(n *modelv1.Node) string {
	if n.GetStatus().GetState() != modelv1.NodeState_NODE_STATE_READY {
		return ""
	}
	return nodefault.ConditionNames(nodefault.Conditions(n))
}

func hostname(n *controlv1.NodeView) string { return n.GetNode().GetDescription().GetHostname() }

// fingerprint returns the fingerprint of the key that a node enrolled with, or waits to
// renew with. "ctl swarm join" and "ctl info" show the same text on that node.
func fingerprint(n *modelv1.Node) string {
	if formatter.AwaitsRenewal(n) {
		return digest(n.GetWait().GetKey())
	}
	return digest(n.GetEnrolmentKey())
}

// digest formats the digest of a key for comparison by people, "" for none.
func digest(b []byte) string {
	key, err := ca.DigestFromBytes(b)
	if err != nil {
		return "" // the first manager did not enroll
	}
	return key.Fingerprint()
}

func managerStatus(m *controlv1.ManagerStatus) string {
	switch {
	case m == nil:
		return ""
	case m.GetLeader():
		return "Leader"
	case m.GetWitness():
		return witnessStatus(m)
	case !m.GetVoter() && m.GetReachability() == controlv1.ManagerStatus_REACHABILITY_REACHABLE:
		return "Learning" // a learner: it receives the raft log and has no vote
	}
	if m.GetStateDiffersSince() != 0 {
		return formatter.Title(reachability(m)) + " (state differs)"
	}
	return formatter.Title(reachability(m))
}

// witnessStatus returns the status of the witness. It has no vote beside an odd number of managers.
func witnessStatus(m *controlv1.ManagerStatus) string {
	switch {
	case m.GetReachability() != controlv1.ManagerStatus_REACHABILITY_REACHABLE:
		return "Witness (" + reachability(m) + ")"
	case !m.GetVoter():
		return "Witness (no vote)"
	}
	return "Witness"
}

// tlsStatus returns Docker's status for a node's certificate. It is Unknown if the node
// is down or its certificate has expired by clock. A certificate for another role than
// the node's is due for renewal.
func tlsStatus(n *modelv1.Node, clock time.Time) string {
	current := n.GetCurrent()
	switch {
	case current == nil, n.GetStatus().GetState() == modelv1.NodeState_NODE_STATE_DOWN, certStatus(n, current, clock) == "expired":
		return "Unknown"
	case current.GetRole() != n.GetRole():
		return "Needs Rotation"
	}
	return "Ready"
}
