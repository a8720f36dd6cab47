package stack

import (
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/cli/stack/stackspec"
	"github.com/skep-project/skep/internal/servicespec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// completeService returns copies of spec and template as the managers would store them, or one error with all faults. old is
// the present spec of the service, nil for a new one.
func completeService(old, spec *modelv1.ServiceSpec, template *modelv1.TaskTemplate) (*modelv1.ServiceSpec, *modelv1.TaskTemplate, error) {
	spec = proto.CloneOf(spec)
	spec.Exclusive = spec.GetExclusive() || old.GetExclusive() // a file need not repeat it
	spec, template, err := servicespec.Complete(spec, template)
	if err != nil {
		return nil, nil, err
	}
	servicespec.Inherit(spec, old)
	return spec, template, servicespec.CheckChange(old, spec)
}

// checkSpecChange returns the faults in the new spec of a service. load has checked the template.
func checkSpecChange(old *modelv1.ServiceSpec, s stackspec.Service) error {
	if s.NotExclusive && old.GetExclusive() {
		return servicespec.CheckChange(old, s.Spec)
	}
	_, _, err := completeService(old, s.Spec, nil)
	return err
}
