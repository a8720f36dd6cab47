package events

import (
	"strconv"
	"strings"

	"github.com/skep-project/skep/internal/id"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// runs adds the starts and the ends of a job's runs, and skipped times.
func (eb *eventBuilder) runs(x id.ID, old, svc *modelv1.Service) {
	before := make(map[uint64]modelv1.JobRunState)
	for _, r := range old.GetJob().GetRuns() {
		before[r.GetNumber()] = r.GetState()
	}
	for _, r := range svc.GetJob().GetRuns() {
		was, known := before[r.GetNumber()]
		if known && was == r.GetState() {
			continue
		}
		attributes := map[string]string{"run": decimal(r.GetNumber())}
		if r.GetLate() {
			attributes["late"] = strconv.FormatBool(true)
		}
		if r.GetLeftOut() > 0 {
			attributes["leftout"] = decimal(r.GetLeftOut())
		}
		eb.add(serviceEntry(x, svc), runAction(r.GetState()), r.GetMessage(), attributes)
	}
	if job := svc.GetJob(); job.GetSkippedAt() > old.GetJob().GetSkippedAt() {
		eb.add(serviceEntry(x, svc), "run-skipped", job.GetSkippedReason(), nil)
	}
}

// runAction returns the action for a new state of a run.
func runAction(state modelv1.JobRunState) string {
	if state == modelv1.JobRunState_JOB_RUN_STATE_RUNNING {
		return "run-started"
	}
	return "run-" + strings.ReplaceAll(enumText(state.String(), "JOB_RUN_STATE_"), " ", "-")
}
