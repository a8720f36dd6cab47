package nodefault

import (
	"cmp"
	"slices"
	"strings"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A Condition is a fault as the JSON key Conditions and the column STATUS show it. Scripts depend on these names and
// their order. Only faults of a host that keep tasks away or make them fail are conditions.
type Condition struct {
	// Type is a name in the style of Kubernetes: "DiskPressure". Name is for tables: "disk pressure".
	Type, Name string
	Message    string
	// Since is log time in Unix nanoseconds, or 0.
	Since int64
}

// IsCondition reports whether [Conditions] lists the faults of the row.
func (r *Row) IsCondition() bool {
	return r.Stored != 0 || r.condition != nil || r.Code == UnknownCondition
}

// Conditions returns the stored conditions of a node, and then the other faults that count as conditions, ordered by type.
func Conditions(n *modelv1.Node) []Condition {
	var others []Condition
	for _, row := range table {
		if row.condition != nil && row.applies(Input{Node: n}) {
			others = append(others, row.condition(n))
		}
	}
	slices.SortFunc(others, func(a, b Condition) int { return cmp.Compare(a.Type, b.Type) })
	return append(StoredConditions(n.GetStatus().GetConditions()), others...)
}

// StoredConditions converts the conditions of a record.
func StoredConditions(stored []*modelv1.NodeCondition) (all []Condition) {
	for _, c := range stored {
		name := conditionName(c.GetType())
		var kind strings.Builder
		for word := range strings.FieldsSeq(name) {
			kind.WriteString(strings.ToUpper(word[:1]) + word[1:])
		}
		all = append(all, Condition{Type: kind.String(), Name: name, Message: c.GetMessage(), Since: c.GetSince()})
	}
	return all
}

// ConditionNames returns "disk pressure, network unavailable".
func ConditionNames(all []Condition) string {
	names := make([]string, len(all))
	for i, c := range all {
		names[i] = c.Name
	}
	return strings.Join(names, ", ")
}

// conditionName returns "disk pressure", or a number for a type that this version does not know.
func conditionName(kind modelv1.NodeConditionType) string {
	name := strings.TrimPrefix(kind.String(), "NODE_CONDITION_TYPE_")
	return strings.ToLower(strings.ReplaceAll(name, "_", " "))
}
