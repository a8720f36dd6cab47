package formatter

import (
	"strings"
	"time"

	"github.com/skep-project/skep/internal/sickness"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A Condition is a fault that keeps new tasks off a node, as in the JSON output.
type Condition struct {
	// Type is a name in the style of Kubernetes: DiskPressure.
	Type    string
	Message string     `json:",omitempty"`
	Since   *time.Time `json:",omitempty"`
}

// Conditions converts list for the JSON output. It returns nil for an empty list.
func Conditions(list []*modelv1.NodeCondition) (out []Condition) {
	for _, c := range list {
		var kind strings.Builder
		for word := range strings.FieldsSeq(conditionName(c)) {
			kind.WriteString(Title(word))
		}
		out = append(out, Condition{Type: kind.String(), Message: c.GetMessage(), Since: Time(c.GetSince())})
	}
	return out
}

// NodeConditions returns the conditions of a node for the JSON output. They include
// NetworkUnavailable, which keeps only tasks with networks off the node, and TasksUnresponsive, which keeps none off.
func NodeConditions(n *modelv1.Node) []Condition {
	all := Conditions(n.GetStatus().GetConditions())
	if fault := n.GetDescription().GetNetworkFault(); fault != "" {
		all = append(all, Condition{Type: "NetworkUnavailable", Message: fault})
	}
	if tasks, cause := n.GetStatus().GetUnresponsiveTasks(), sickness.OfNode(n.GetStatus()); cause != 0 && len(tasks) > 0 {
		d := sickness.Describe(cause)
		all = append(all, Condition{Type: "TasksUnresponsive", Message: "the node " + d.Text + "; " + d.Repair, Since: Time(tasks[0].GetSince())})
	}
	return all
}

// NodeConditionNames returns the types of a node's conditions: "disk pressure, network
// unavailable".
func NodeConditionNames(n *modelv1.Node) string {
	names := make([]string, 0, len(n.GetStatus().GetConditions())+1)
	for _, c := range n.GetStatus().GetConditions() {
		names = append(names, conditionName(c))
	}
	if n.GetDescription().GetNetworkFault() != "" {
		names = append(names, "network unavailable")
	}
	if cause := sickness.OfNode(n.GetStatus()); cause != 0 && len(n.GetStatus().GetUnresponsiveTasks()) > 0 {
		names = append(names, "tasks unresponsive: "+sickness.Describe(cause).Name)
	}
	return strings.Join(names, ", ")
}

// ConditionLines returns a line of text for each condition.
func ConditionLines(list []Condition) []string {
	out := make([]string, 0, len(list))
	for _, c := range list {
		line := c.Type
		if c.Since != nil {
			line += " since " + c.Since.Format(time.RFC3339)
		}
		if c.Message != "" {
			line += ": " + c.Message
		}
		out = append(out, line)
	}
	return out
}

// conditionName returns the type, such as "disk pressure", or a number for a type that
// this version does not know.
func conditionName(c *modelv1.NodeCondition) string {
	name := strings.TrimPrefix(c.GetType().String(), "NODE_CONDITION_TYPE_")
	return strings.ToLower(strings.ReplaceAll(name, "_", " "))
}
