package worker

import (
	"bytes"
	"slices"

	"github.com/skep-project/skep/internal/id"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
)

// passGenerations passes on the generations of pinned volumes in a message, before its tasks start.
func (w *Worker) passGenerations(a *dispatchv1.Assignments) {
	volumes := slices.Clone(a.GetVolumes())
	for _, put := range a.GetPut() {
		volumes = append(volumes, put.GetVolumes()...)
	}
	if w.cfg.OnGenerations != nil && (len(volumes) > 0 || a.GetComplete()) {
		w.cfg.OnGenerations(volumes, a.GetComplete())
	}
}

// awaitsGenerations reports whether a task must not start a container yet, because it has a pinned volume and comes from the
// journal. The journal can have returned to a snapshot together with the volume, and only the managers know that. The caller
// holds w.mu.
func (w *Worker) awaitsGenerations(a *assigned) bool {
	return !w.hasCompleteSet && len(a.assignment.GetVolumes()) > 0
}

// StopUsersOf stops the tasks that have a pinned volume. They get successors under every restart policy. It does not block.
func (w *Worker) StopUsersOf(volume id.ID, reason string) {
	isVolume := func(v *dispatchv1.AssignedVolume) bool { return bytes.Equal(v.GetId(), volume[:]) }
	w.mu.Lock()
	defer w.mu.Unlock()
	for t, r := range w.runners {
		if a := w.tasks[t]; a != nil && slices.ContainsFunc(a.assignment.GetVolumes(), isVolume) {
			r.runner.Evict(reason)
		}
	}
}
