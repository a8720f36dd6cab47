package display

import (
	"time"

	"github.com/skep-project/skep/internal/nodefault"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// rebootReportTimeout is the time after a reboot in which the agent reports which tasks ended.
// It needs longer only if the container runtime does not answer.
const rebootReportTimeout = 10 * time.Minute

// LastReboot returns the time of the last reboot of n in Unix nanoseconds of log time. It
// returns 0 if the agent must already have reported the tasks that the reboot ended.
func LastReboot(snap *store.Snapshot, n *modelv1.Node) int64 {
	if n.GetStatus().GetRebootedAt() == 0 {
		return 0 // lists ask for each node, so this saves reading the clock
	}
	s := n.GetStatus()
	silent := nodefault.Has(n, nodefault.RuntimeUnavailable)
	if !silent && snap.Now().UnixNano()-s.GetRebootedAt() > int64(rebootReportTimeout) {
		return 0
	}
	return s.GetRebootedAt()
}
