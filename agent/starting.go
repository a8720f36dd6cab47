package agent

import "github.com/skep-project/skep/internal/id"

// IsStarting reports whether the container of a task is being started, or is not healthy yet.
func (a *Agent) IsStarting(task id.ID) bool {
	w, _ := a.components()
	return w != nil && w.IsStarting(task)
}
