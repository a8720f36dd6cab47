package servicespec

import (
	"fmt"

	"github.com/skep-project/skep/internal/servicemode"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// CheckChange returns an error for a change that a service does not support: that of its name, its mode, or
// whether it is exclusive.
func CheckChange(old, spec *modelv1.ServiceSpec) error {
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
