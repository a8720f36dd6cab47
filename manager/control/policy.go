package control

import (
	"github.com/skep-project/skep/manager/control/request"
	"github.com/skep-project/skep/manager/featurelevel"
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
