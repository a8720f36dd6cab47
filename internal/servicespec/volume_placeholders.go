package servicespec

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/lazy"
	"github.com/skep-project/skep/internal/placeholder"
	"github.com/skep-project/skep/internal/volumespec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// serviceLabel matches a placeholder that uses the labels of the service.
var serviceLabel = lazy.Regexp(`\{\{[^}]*\.Labels\b`)

// validateVolumePlaceholders returns the mistakes in the placeholders of volumes. one is a task of the service
// and example its expanded template.
func validateVolumePlaceholders(one placeholder.Task, example *modelv1.TaskTemplate, service *modelv1.ServiceSpec) (faults []error) {
	next := one
	next.ID = id.ID{1}
	if service.GetGlobal() == nil && service.GetGlobalJob() == nil { // these have one task on each node
		next.Slot++
	}
	other, err := placeholder.Expand(next)
	if err != nil && example != nil { // a condition can hide a mistake from the first slot
		return []error{err}
	}
	for i, m := range example.GetContainer().GetMounts() {
		typed, mount := one.Template.GetContainer().GetMounts()[i], other.GetContainer().GetMounts()[i]
		if m.GetSource() != "" && m.GetSource() == mount.GetSource() && !maps.Equal(m.GetVolumeOptions(), mount.GetVolumeOptions()) {
			// Tasks would use the directory of another one, because only the first task creates the volume.
			faults = append(faults, fmt.Errorf("mount at %s: the options of volume %s are different for each task, so its name must be, too: source=%s-{{.Task.Slot}}",
				m.GetTarget(), m.GetSource(), m.GetSource()))
		}
		if volumespec.HasPassword(typed) && slices.ContainsFunc(slices.Collect(maps.Values(typed.GetVolumeOptions())), serviceLabel().MatchString) {
			faults = append(faults, errors.New("mount at "+m.GetTarget()+": the options of a volume with a password cannot contain labels of the service, "+
				"because a user who changes a label could send the password to another server"))
		}
	}
	return faults
}
