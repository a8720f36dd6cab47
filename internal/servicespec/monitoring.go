package servicespec

import (
	"slices"
	"time"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/volumespec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const defaultMonitor = 5 * time.Second

// MonitorsEachStep reports whether planned work waits for the monitoring time after each new task of a service. Otherwise one task
// proves the revision, and a healthy task is enough for the next step. A member of a cluster can be healthy before it has caught up,
// so a service with data or with a minimum always waits. Below the seventh feature level, the swarm cannot store that a user has
// asked for the default time, so every service waits.
func MonitorsEachStep(level uint32, s *modelv1.ServiceSpec, t *modelv1.TaskTemplate) bool {
	isAskedFor := s.GetMonitorsEachStep() || s.GetUpdate().GetMonitor() != int64(defaultMonitor)
	hasData := slices.ContainsFunc(t.GetContainer().GetMounts(), func(m *modelv1.Mount) bool {
		return m.GetType() != modelv1.MountType_MOUNT_TYPE_TMPFS && volumespec.Writes(m)
	})
	return level < featurelevel.Seventh || isAskedFor || hasData || s.GetMinAvailable() > 0
}
