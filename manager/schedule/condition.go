package schedule

import (
	"cmp"
	"math"
	"slices"

	"github.com/skep-project/skep/internal/nodefault"
	"github.com/skep-project/skep/internal/shell"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// conditionOf returns the type of the condition that keeps tasks off a node, or 0 if it has none.
func conditionOf(n *modelv1.Node) modelv1.NodeConditionType {
	row := nodefault.Restricting(n, nodefault.OnlyTasksWithData)
	if row == nil {
		return 0
	}
	return cmp.Or(row.Stored, unknownCondition)
}

// unknownCondition replaces all types that this version does not know. It sorts last.
const unknownCondition modelv1.NodeConditionType = math.MaxInt32

// ConditionText describes a condition for one node and for several, for example "has a
// full disk" and "have a full disk".
func ConditionText(c modelv1.NodeConditionType) (one, many string) {
	r := nodefault.RefusalOf(c)
	return r.One, r.Many
}

// faultWords returns the words of a filter that refuses nodes because of a fault. They name the first node with each fault.
func faultWords(faultOf func(*nodeLoad) *nodefault.Row) func(*Group, []*nodeLoad) string {
	return func(_ *Group, refused []*nodeLoad) string {
		return countEach(refused, func(s *nodeLoad) nodefault.Code { return faultOf(s).Code }, func(code nodefault.Code) (one, many string) {
			first := refused[slices.IndexFunc(refused, func(s *nodeLoad) bool { return faultOf(s).Code == code })]
			refusal, inspect := faultOf(first).Refusal, ", see ctl node inspect "+first.ref()
			return refusal.One + inspect, refusal.Many + inspect
		})
	}
}

// name returns the host name of the node, or its id if it has none. Commands accept both.
func (n *Node) name() string { return cmp.Or(n.Hostname, n.ID.String()) }

// ref returns what names the node in a command to copy.
func (n *Node) ref() string { return shell.NodeRef(n.Hostname, n.ID.String()) }
