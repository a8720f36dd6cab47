package constraint

import (
	"strings"
	"testing"
)

func TestParseErrors(t *testing.T) {
	t.Parallel()
	for constraint, want := range map[string]string{
		"":                          `want "key==value"`,
		"node.role=manager":         `want "key==value"`,
		"node.role==":               "no value after the operator",
		"==a":                       "no key before the operator",
		"node.role==boss":           `role "boss"`,
		"node.colour==red":          `unknown key "node.colour"`,
		"node.labels.==a":           "is not the name of a label",
		"node.labels.a b==c":        "is not the name of a label",
		"node.ip==10.1.2":           `"10.1.2" is neither an address nor a network`,
		"node.hostname==a==b":       "contains an invalid character",
		"node.labels.a==b\nsecret!": "contains an invalid character",
	} {
		_, err := Parse(constraint)
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("ParseConstraint(%q) = %v, want an error with %s", constraint, err, want)
		}
	}
}
