package servicespec

import (
	"github.com/skep-project/skep/internal/faults"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// CheckMinimum returns an error if spec sets or changes the minimum of available tasks to a number that would block all planned work.
// It accepts a minimum that stays as it is, because scaling ignores the minimum. old is nil for a new service.
func CheckMinimum(old, spec *modelv1.ServiceSpec) error {
	var f faults.List
	minimum, replicas := spec.GetMinAvailable(), spec.GetReplicated().GetReplicas()
	f.Check(minimum == 0 || minimum == old.GetMinAvailable() || minimum < replicas,
		"min available %d: want less than the number of replicas, %d, so that an update or a drain can stop a task", minimum, replicas)
	return f.Err(Subject(spec))
}

// inheritMinimum gives spec the minimum of old if spec has none, because older clients do not send it. An explicit 0 removes it,
// and the service returns to the default unless spec has MayStopLastTask.
func inheritMinimum(spec, old *modelv1.ServiceSpec) {
	if spec.MinAvailable == nil && !spec.GetMayStopLastTask() {
		spec.MinAvailable, spec.MayStopLastTask = new(old.GetMinAvailable()), old.GetMayStopLastTask()
	}
	if spec.GetMinAvailable() == 0 {
		spec.MinAvailable = nil
	} else {
		spec.MayStopLastTask = false
	}
}
