// Package nodefault is the one list of what can be wrong with a node. "ctl node ls", "ctl explain", "ctl swarm check", the
// web UI and the metrics call [Of], and the scheduler calls [Restricting]. A test in package arch keeps other code from
// reading the fields behind the faults.
//
// To add a fault, write a [Row] in the file of its topic, or in a new file whose rows you add to the table below. Give it
// an example in package nodefaulttest, and run "go test ./internal/nodefault -update" for the manual. The views need no change.
//
// The package only reads records. The agents and package dispatch detect the faults, and package orchestrate decides which
// tasks leave a node.
//
// Invariants: a row reads only what a NodeView contains, so ctl can use the list with older managers. Codes never change,
// because scripts and alerts use them.
package nodefault

import (
	"cmp"
	"slices"
	"time"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/shell"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// table has all rows. A cause comes before its consequences.
var table = slices.Concat(
	identityRows,
	contactRows,
	hostRows,
	networkRows,
	dataPathRows,
	hostCheckRows,
	managerRows,
	logDiskRows,
	upkeepRows,
)

// Rows returns all rows. The caller must not change them.
func Rows() []*Row { return table }

// A Swarm is what the rows need to know besides the node.
type Swarm struct {
	// Clock is the time of the manager that has the records. Certificates expire by this clock.
	Clock time.Time
	// LogTimeAhead is how far log time, which the records use, is ahead of Clock.
	LogTimeAhead time.Duration
	// FeatureLevel is the level of the swarm, or 0 if it is not known.
	FeatureLevel uint32
	// Lease is the time after which a silent node is down, or 0 if it is not known.
	Lease time.Duration
	// NodeName returns the name of another node, or "" if it does not know the node. It may be nil.
	NodeName func(id.ID) string
}

// Input is a node in its swarm.
type Input struct {
	Node *modelv1.Node
	// Manager is nil for a worker.
	Manager *controlv1.ManagerStatus
	// Ref names the node in commands. If it is empty, commands use the name of the node if that is safe, and otherwise its id.
	Ref string
	Swarm
}

// A Fault is a row that applies to a node. Its texts can contain what the node has written, so the caller escapes them.
type Fault struct {
	*Row
	Details
	// Node is the name of the node.
	Node string
}

// Sentence returns the fault with the name of the node and without a period: "dev03: it is down".
func (f Fault) Sentence() string { return f.Node + ": " + f.Text }

// Of returns the faults of a node, the likeliest cause first.
func Of(in Input) (faults []Fault) {
	nodeID := id.Of(in.Node.GetId()).String()
	name := cmp.Or(in.Node.GetSpec().GetName(), in.Node.GetDescription().GetHostname(), nodeID)
	in.Ref = cmp.Or(in.Ref, shell.NodeRef(name, nodeID))
	for _, row := range table {
		if !row.isShown(in) {
			continue
		}
		details := row.describe(in)
		details.Evidence = slices.DeleteFunc(details.Evidence, func(line string) bool { return line == "" })
		faults = append(faults, Fault{Row: row, Details: details, Node: name})
		if row.Code == AwaitsApproval && in.Node.GetMembership() == modelv1.Membership_MEMBERSHIP_PENDING {
			break // the node is not a member yet, so nothing else is expected of it
		}
	}
	return faults
}

// isShown reports whether the row applies, and is neither out of date nor the consequence of another fault.
func (r *Row) isShown(in Input) bool {
	if isDown(in) && !r.whileDown || !r.applies(in) {
		return false
	}
	return r.isConsequence == nil || !r.isConsequence(in)
}

// Restricting returns the first row with the effect that applies to n, or nil. It formats no text, so it is fast.
//
// It leaves out the rows about contact and shutdown, because the scheduler reads the state of a node itself. For a node that is down it uses
// the last reports, which tell whether the node can take a task when it returns.
func Restricting(n *modelv1.Node, effect Effect) *Row {
	for _, row := range table {
		if row.Effect == effect && !slices.Contains(contactRows, row) && row.applies(Input{Node: n}) {
			return row
		}
	}
	return nil
}

// Has reports whether the row with the code applies to n. Like [Restricting], it is fast, uses the last reports of a node that is
// down, and suits only rows that read nothing but the node.
func Has(n *modelv1.Node, code Code) bool {
	return slices.ContainsFunc(table, func(row *Row) bool { return row.Code == code && row.applies(Input{Node: n}) })
}

// status returns what the leader has recorded about the node.
func (in Input) status() *modelv1.NodeStatus { return in.Node.GetStatus() }

// now returns the log time.
func (in Input) now() time.Time { return in.Clock.Add(in.LogTimeAhead) }

// NameOf returns the name of another node, or the beginning of its id if the name is not known.
func (s Swarm) NameOf(node id.ID) string {
	if s.NodeName == nil {
		return node.Short()
	}
	return cmp.Or(s.NodeName(node), node.Short())
}
