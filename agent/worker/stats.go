package worker

import (
	"cmp"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/meter"
	"github.com/skep-project/skep/internal/taskstate"
)

// Stats holds the statistics of a Worker.
type Stats struct {
	// Tasks is the number of assigned tasks by observed state.
	Tasks map[taskstate.State]int
	// Running lists the running tasks.
	Running []RunningTask
	// Commits is the duration of journal commits that had writes.
	Commits meter.Histogram
}

// A RunningTask is a running task with the name of its service. Slot is 0 for a global service.
type RunningTask struct {
	Task    id.ID
	Service string
	Slot    uint64
	Team    string // empty: the service has none
}

// Stats returns the current statistics.
func (w *Worker) Stats() Stats {
	m := Stats{Tasks: map[taskstate.State]int{}, Commits: w.journal.commitTimes.Read()}
	w.mu.Lock()
	defer w.mu.Unlock()
	for t, a := range w.tasks {
		m.Tasks[max(a.status.GetState(), taskstate.Assigned)]++
		if a.status.GetState() == taskstate.Running {
			m.Running = append(m.Running, RunningTask{Task: t, Service: a.template.GetServiceName(), Slot: a.assignment.GetSlot(), Team: a.assignment.GetTeam().GetName()})
		}
	}
	return m
}

// Retries returns the tasks of which a step has failed and is tried again, see [task.Runner.Retry], and those that wait for
// a cluster volume.
func (w *Worker) Retries() map[id.ID]string {
	w.mu.Lock()
	defer w.mu.Unlock()
	found := map[id.ID]string{}
	for t, r := range w.runners {
		if reason := cmp.Or(w.cfg.ClusterVolumes.Waiting(t), r.runner.Retry()); reason != "" {
			found[t] = reason
		}
	}
	return found
}
