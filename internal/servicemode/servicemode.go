// Package servicemode answers what the mode of a service means: whether it is a job, what its slots are, and which run is the
// last.
//
// Package manager/orchestrate plans the tasks of each mode.
package servicemode

import (
	"slices"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	// MaxKeptRuns limits the runs in a service record.
	MaxKeptRuns = 100
)

// LastRun returns the run of a job that is in progress or ended last, or nil.
func LastRun(s *modelv1.Service) *modelv1.JobRun {
	runs := s.GetJob().GetRuns()
	if len(runs) == 0 {
		return nil
	}
	return runs[len(runs)-1]
}

// LastCompleted returns the newest run of a job that has completed, or nil.
func LastCompleted(s *modelv1.Service) *modelv1.JobRun {
	for _, run := range slices.Backward(s.GetJob().GetRuns()) {
		if run.GetState() == modelv1.JobRunState_JOB_RUN_STATE_COMPLETED {
			return run
		}
	}
	return s.GetJob().GetLastCompleted()
}

// IsJob reports whether the tasks of a service run to completion.
func IsJob(s *modelv1.ServiceSpec) bool {
	return s.GetReplicatedJob() != nil || s.GetGlobalJob() != nil
}

// HasNodeSlots reports whether a service has one slot per node instead of numbered ones.
func HasNodeSlots(s *modelv1.ServiceSpec) bool {
	return s.GetGlobal() != nil || s.GetGlobalJob() != nil
}

// Name returns the mode of a service as flags spell it, for example "replicated-job".
func Name(s *modelv1.ServiceSpec) string {
	switch {
	case s.GetGlobal() != nil:
		return "global"
	case s.GetReplicatedJob() != nil:
		return "replicated-job"
	case s.GetGlobalJob() != nil:
		return "global-job"
	}
	return "replicated"
}
