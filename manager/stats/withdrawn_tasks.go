package stats

import "github.com/skep-project/skep/manager/store"

// withdrawnTasks returns how many tasks of each service are withdrawn, by the name of the service. It leaves out the services
// without such a task.
func withdrawnTasks(snap *store.Snapshot) map[string]int {
	count := map[string]int{}
	for t := range snap.Tasks() {
		if t.Withdrawn() {
			count[snap.Service(t.Service).GetSpec().GetName()]++
		}
	}
	return count
}
