package progress

import (
	"github.com/skep-project/skep/internal/convergence"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// Report lets the tests format a report.
type Report = report

// NewReport returns a report with the methods that format it.
func NewReport(goal convergence.Goal, state *controlv1.WatchServiceStatusResponse) *Report {
	return &report{new(convergence.NewReport(goal, state, goal.Version))}
}
