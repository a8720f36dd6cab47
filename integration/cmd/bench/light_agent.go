package main

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	cav1 "github.com/skep-project/skep/proto/skep/ca/v1"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A light is the worker of a light agent. It reports every assigned task as running at
// once, and every stopped task as stopped.
type light struct {
	report   func(task id.ID, status *modelv1.TaskStatus)
	sessions *atomic.Uint64 // the counter of the member

	mu       sync.Mutex // guards the fields below
	history  id.ID
	index    uint64
	managers *cav1.ManagerList
	known    map[id.ID]modelv1.TaskState // as last reported
}

// Position returns the highest (history, index) applied.
func (l *light) Position() (id.ID, uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.history, l.index
}

// Applied returns the index of the newest assignments.
func (l *light) Applied() uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.index
}

// HoldTasks does nothing, because the tasks have no containers.
func (l *light) HoldTasks(bool) {}

// Apply reports each task in its desired state.
func (l *light) Apply(_ context.Context, a *dispatchv1.Assignments, _ time.Duration) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	history, err := id.FromBytes(a.GetHistory())
	if err != nil {
		return err
	}
	l.history, l.index = history, max(l.index, a.GetIndex())
	if a.GetComplete() {
		clear(l.known)
	}
	now := time.Now().UnixNano()
	for _, assignment := range a.GetPut() {
		task, err := id.FromBytes(assignment.GetTask())
		if err != nil {
			return err
		}
		state := assignment.GetDesired()
		if state > taskstate.Running {
			state = taskstate.Shutdown
		}
		if l.known[task] < state {
			l.known[task] = state
			l.report(task, &modelv1.TaskStatus{State: state, AgentAt: now})
		}
	}
	for _, b := range a.GetDrop() {
		task, err := id.FromBytes(b)
		if err != nil {
			return err
		}
		delete(l.known, task)
	}
	return nil
}

// NextSession returns a new session counter.
func (l *light) NextSession() (uint64, error) { return l.sessions.Add(1), nil }

// Managers returns the newest list.
func (l *light) Managers() *cav1.ManagerList {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.managers
}

// KeepManagers stores a list if it is newer than the current one.
func (l *light) KeepManagers(list *cav1.ManagerList) (bool, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if list.GetIndex() < l.managers.GetIndex() {
		return false, nil
	}
	l.managers = list
	return true, nil
}

// Acknowledge does nothing, because a light agent stores no reports.
func (l *light) Acknowledge(context.Context, id.ID, *modelv1.TaskStatus) {}

// canRetryJoin reports whether a failed join can be retried soon. The same key gives the same
// identity.
func canRetryJoin(err error) bool {
	return !errdefs.IsPermissionDenied(err) && !errdefs.IsInvalidArgument(err)
}
