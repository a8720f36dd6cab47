package control

import (
	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/manager/control/request"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// checkPolicyLevel returns an error if spec has a setting for updates or restarts that some managers may not know.
func checkPolicyLevel(level uint32, spec *modelv1.ServiceSpec) error {
	switch {
	case level >= featurelevel.Fourth:
	case spec.GetUpdate().GetNoPrepare(), spec.GetRollback().GetNoPrepare():
		return request.RefuseLevel("the choice whether successors are prepared needs", featurelevel.Fourth, level)
	case spec.GetRestart().GetMaxDelay() != 0:
		return request.RefuseLevel("a restart delay that grows needs", featurelevel.Fourth, level)
	}
	return nil
}

// keepPolicies gives a complete spec the settings for updates and restarts that was has and stack files do not. The limit of a
// growing delay rises with the delay.
func keepPolicies(spec, was *modelv1.ServiceSpec) {
	if spec.GetUpdate() != nil { // a job has none
		spec.Update.NoPrepare, spec.Rollback.NoPrepare = was.GetUpdate().GetNoPrepare(), was.GetRollback().GetNoPrepare()
	}
	if limit := was.GetRestart().GetMaxDelay(); limit != 0 {
		spec.Restart.MaxDelay = max(limit, spec.GetRestart().GetDelay())
	}
}
