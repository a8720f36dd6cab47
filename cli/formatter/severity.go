package formatter

import (
	"strings"

	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// Severity returns "high", "medium" or "low".
func Severity(s controlv1.Severity) string {
	return strings.ToLower(strings.TrimPrefix(s.String(), "SEVERITY_"))
}
