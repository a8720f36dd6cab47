package servicespec

import (
	"cmp"
	"fmt"

	"github.com/skep-project/skep/internal/portspec"
	"github.com/skep-project/skep/internal/servicemode"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// CheckChange returns an error for a change that a service does not support: that of its name, its mode, or
// whether it is exclusive.
func CheckChange(old, spec *modelv1.ServiceSpec) error {
	if old == nil { // a new service
		return nil
	}
	if spec.GetName() != old.GetName() {
		return fmt.Errorf("renaming services is not supported: %s cannot become %s", old.GetName(), spec.GetName())
	}
	if servicemode.Name(spec) != servicemode.Name(old) {
		return fmt.Errorf("service mode change is not allowed: remove service %s and create it again", old.GetName())
	}
	if spec.GetExclusive() != old.GetExclusive() {
		return fmt.Errorf("a service cannot become exclusive or cease to be so: remove service %s and create it again", old.GetName())
	}
	return nil
}

// Inherit gives a complete spec the wait modes, the minimum of available tasks and the chosen ports of old that it leaves open.
// old is nil for a new service. Its updates monitor each new task, because a new version can be faulty. Its rollbacks only wait
// until a task runs, because they must be quick and the old version has run before.
func Inherit(spec, old *modelv1.ServiceSpec) {
	update, rollback := old.GetUpdate().GetWait(), old.GetRollback().GetWait()
	if old == nil {
		update, rollback = modelv1.UpdateWait_UPDATE_WAIT_MONITORED, modelv1.UpdateWait_UPDATE_WAIT_RUNNING
	}
	if spec.GetUpdate() != nil { // a job has none
		spec.Update.Wait, spec.Rollback.Wait = cmp.Or(spec.GetUpdate().GetWait(), update), cmp.Or(spec.GetRollback().GetWait(), rollback)
	}
	inheritMinimum(spec, old)
	portspec.KeepChosen(old.GetPorts(), spec.GetPorts())
}
