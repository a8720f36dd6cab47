package stack

import (
	"github.com/skep-project/skep/internal/servicespec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// completeService returns copies of spec and template as the managers would store them, or one error with all faults. old is
// the present spec of the service, nil for a new one.
func completeService(old, spec *modelv1.ServiceSpec, template *modelv1.TaskTemplate) (*modelv1.ServiceSpec, *modelv1.TaskTemplate, error) {
	spec, template, err := servicespec.Complete(spec, template)
	if err != nil {
		return nil, nil, err
	}
	servicespec.Inherit(spec, old)
	keepPolicies(spec, old)
	return spec, template, servicespec.CheckChange(old, spec)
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
