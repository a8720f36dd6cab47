package agent

import (
	"github.com/skep-project/skep/agent/session"
	"github.com/skep-project/skep/agent/worker"
	"github.com/skep-project/skep/internal/id"
)

// Stats holds the statistics of an agent since its start.
type Stats struct {
	// Session is the state of the session with the managers.
	Session session.Status
	// Worker holds the statistics of tasks and journal.
	Worker worker.Stats
	// Index is the highest applied index.
	Index uint64
}

// Stats returns the current statistics; ok is false while the agent does not run.
func (a *Agent) Stats() (m Stats, ok bool) {
	w, c := a.components()
	if w == nil || c == nil {
		return Stats{}, false
	}
	_, index := w.Position()
	return Stats{Session: c.Status(), Worker: w.Stats(), Index: index}, true
}

// Retries returns the reason for each task of which a step has failed and is tried again.
func (a *Agent) Retries() map[id.ID]string {
	if w, _ := a.components(); w != nil {
		return w.Retries()
	}
	return nil
}
