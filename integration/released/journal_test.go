package released

import (
	"strconv"
	"testing"

	"github.com/skep-project/skep/integration/internal/statedir"
	"github.com/skep-project/skep/internal/taskstate"
)

// TestWorkerJournalOpens compares the journals with state/journals.tsv, which has the host, the index of
// the last assignments, and the numbers of managers, tasks and running tasks.
func TestWorkerJournalOpens(t *testing.T) {
	eachSwarm(t, func(r release) {
		swarm := r.state()
		for _, row := range r.table(5, "state", "journals.tsv") {
			w, node := statedir.OpenJournal(r, r.unpack(row[0]))
			if history, index := w.Position(); history != parseID(r, swarm.Cluster().GetHistory()) || strconv.FormatUint(index, 10) != row[1] {
				r.Errorf("%s: the last assignments have history %s and index %d, want the managers' history and index %s", row[0], history, index, row[1])
			}
			assigned := 0
			for task := range swarm.Tasks() {
				desired, ok := w.Desired(task.ID)
				if task.Node != node {
					continue
				}
				if !ok && task.Terminal() {
					continue // the node had already removed it
				}
				assigned++
				if !ok || desired != task.Desired && (desired != taskstate.Shutdown || !task.Terminal()) {
					r.Errorf("%s: task %s: desired state %v, want %v as in the managers' state", row[0], task.ID, desired, task.Desired)
				}
			}
			managers, tasks, running := strconv.Itoa(len(w.Managers().GetManagers())), strconv.Itoa(assigned), strconv.Itoa(w.Running())
			if managers != row[2] || tasks != row[3] || running != row[4] {
				r.Errorf("%s: %s managers, %s tasks, %s of them running; want %s, %s and %s", row[0], managers, tasks, running, row[2], row[3], row[4])
			}
		}
	})
}
