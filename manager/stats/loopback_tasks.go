package stats

import (
	"github.com/skep-project/skep/internal/containerspec"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// loopbackTasks returns how many running tasks of each service answer on a published port only on loopback, by the name of the
// service. It leaves out the services without such a task.
func loopbackTasks(snap *store.Snapshot) map[string]int {
	count := map[string]int{}
	for t := range snap.Tasks() {
		if t.ProbeAnswer() != modelv1.ProbeAnswer_PROBE_ANSWER_LOOPBACK || !t.HoldsReplica() || t.Observed != taskstate.Running {
			continue
		}
		spec := snap.Service(t.Service).GetSpec()
		if containerspec.PublishedProbePort(spec, snap.Revision(t.Service, t.Revision).GetTemplate()) != 0 {
			count[spec.GetName()]++
		}
	}
	return count
}
