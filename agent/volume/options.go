package volume

import (
	"fmt"
	"maps"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/internal/volumespec"
)

// changeOptions gives an existing volume the options of a task, if no task has used the volume or only the
// password is new. Otherwise the task would get other data than its service describes, so it is rejected. A task without options
// takes the volume as it is.
func (m *Manager) changeOptions(name string, r *record, v exec.Volume) error {
	if !v.CheckOptions || len(v.Options) == 0 || maps.Equal(r.Options, v.Options) {
		return nil
	}
	if have, want := volumespec.VisibleOptions(r.Options), volumespec.VisibleOptions(v.Options); !m.isUnused(name, *r) && !maps.Equal(have, want) {
		return taskstate.Reject(fmt.Errorf("it exists on this node with %s, and the service has %s: remove the volume, or give the service the old options",
			volumespec.DifferingOptions(have, want), volumespec.DifferingOptions(want, have)))
	}
	r.Options = v.Options
	return m.write(name, *r)
}
