package stack

import (
	"github.com/skep-project/skep/cli/stack/stackspec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// scheduleAfter returns the schedule that a job has after its deployment. stored is nil for a new job. Files without a
// schedule remove one that came from a stack file, and keep one that an operator has set.
func scheduleAfter(stored, wanted *modelv1.ServiceSpec) *modelv1.Schedule {
	if _, fromFile := stored.GetLabels()[stackspec.ScheduleLabel]; fromFile || wanted.GetSchedule() != nil {
		return wanted.GetSchedule()
	}
	return stored.GetSchedule()
}
