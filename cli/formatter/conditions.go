package formatter

import (
	"time"

	"github.com/skep-project/skep/internal/nodefault"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A Condition is a fault that keeps new tasks off a node, as in the JSON output.
type Condition struct {
	// Type is a name in the style of Kubernetes: DiskPressure.
	Type    string
	Message string     `json:",omitempty"`
	Since   *time.Time `json:",omitempty"`
}

// NodeConditions returns the conditions of a node for the JSON output, or nil if it has none.
func NodeConditions(n *modelv1.Node) (out []Condition) {
	for _, c := range nodefault.Conditions(n) {
		out = append(out, Condition{Type: c.Type, Message: c.Message, Since: Time(c.Since)})
	}
	return out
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
