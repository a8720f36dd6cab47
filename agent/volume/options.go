package volume

import (
	"fmt"
	"maps"

	"github.com/skep-project/skep/agent/exec"
)

// changeOptions gives an existing volume the options of a task, if no task has used the volume or only the
// password is new. Otherwise the task would get other data than its service describes, so it is rejected. A task without options
// takes the volume as it is.
func (m *Manager) changeOptions(name string, r *record, v exec.Volume) error {
	if !v.CheckOptions || len(v.Options) == 0 || maps.Equal(r.Options, v.Options) {
		return nil
	}
	if have, want := exec.VisibleVolumeOptions(r.Options), exec.VisibleVolumeOptions(v.Options); !m.isUnused(name, *r) && !maps.Equal(have, want) {
		return exec.Rejected(fmt.Errorf("it exists on this node with %s, and the service has %s: remove the volume, or give the service the old options",
			exec.DifferingOptions(have, want), exec.DifferingOptions(want, have)))
	}
	r.Options = v.Options
	return m.write(name, *r)
}
