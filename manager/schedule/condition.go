package schedule

import (
	"cmp"
	"math"

	"github.com/skep-project/skep/internal/shell"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// conditionOf returns the type of the node's first condition, or 0 if it has none. A type
// that this version does not know becomes unknownCondition.
func conditionOf(s *modelv1.NodeStatus) modelv1.NodeConditionType {
	if len(s.GetConditions()) == 0 {
		return 0
	}
	c := s.GetConditions()[0].GetType()
	if c == modelv1.NodeConditionType_NODE_CONDITION_TYPE_DISK_PRESSURE { // any other one is worse
		c = s.GetConditions()[len(s.GetConditions())-1].GetType()
	}
	if _, known := modelv1.NodeConditionType_name[int32(c)]; !known || c == 0 {
		return unknownCondition
	}
	return c
}

// unknownCondition replaces all types that this version does not know. It sorts last.
const unknownCondition modelv1.NodeConditionType = math.MaxInt32

// ConditionText describes a condition for one node and for several, for example "has a
// full disk" and "have a full disk".
func ConditionText(c modelv1.NodeConditionType) (one, many string) {
	switch c {
	case modelv1.NodeConditionType_NODE_CONDITION_TYPE_JOURNAL_UNWRITABLE:
		return "cannot write its journal", "cannot write their journals"
	case modelv1.NodeConditionType_NODE_CONDITION_TYPE_RUNTIME_UNAVAILABLE:
		return "has no container runtime", "have no container runtime"
	case modelv1.NodeConditionType_NODE_CONDITION_TYPE_DISK_PRESSURE:
		return "has a full disk", "have a full disk"
	case modelv1.NodeConditionType_NODE_CONDITION_TYPE_DISK_UNRESPONSIVE:
		return "has a disk that does not answer", "have a disk that does not answer"
	case modelv1.NodeConditionType_NODE_CONDITION_TYPE_ASSIGNMENTS_BEHIND:
		return "does not apply its assignments", "do not apply their assignments"
	}
	return "has a fault, see ctl node inspect", "have a fault, see ctl node inspect"
}

// name returns the host name of the node, or its id if it has none. Commands accept both.
func (n *Node) name() string { return cmp.Or(n.Hostname, n.ID.String()) }

// ref returns what names the node in a command to copy.
func (n *Node) ref() string { return shell.NodeRef(n.Hostname, n.ID.String()) }
