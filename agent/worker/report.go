package worker

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	cav1 "github.com/skep-project/skep/proto/skep/ca/v1"
	journalv1 "github.com/skep-project/skep/proto/skep/journal/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// report journals a task's new state and sends it to the managers.
func (w *Worker) report(ctx context.Context, t id.ID, status *modelv1.TaskStatus) {
	if taskstate.Terminal(status.GetState()) && w.cfg.EndGuard != nil {
		if status = w.endGuard(ctx, t, status); status == nil {
			return // the next agent finds the end of the container again
		}
	}
	if status, ok := w.recordState(ctx, t, status); ok {
		w.announceAvailability(t, status)
		w.cfg.Report(t, status)
	}
}

// announceAvailability lets the network of this node follow the readiness of a task, also while no manager answers.
func (w *Worker) announceAvailability(t id.ID, status *modelv1.TaskStatus) {
	if status.GetReadiness() != nil && w.cfg.OnAvailable != nil {
		w.cfg.OnAvailable(t, taskstate.IsAvailable(status))
	}
}

// recordState merges a new state into the known status of a task and returns the result; false
// if the task is not assigned any more, or has ended. A final state is durable when recordState returns. If
// the disk is slow or refuses the write, the state still counts: the runtime stores the exit too,
// and the cluster must not wait for a disk.
func (w *Worker) recordState(ctx context.Context, t id.ID, status *modelv1.TaskStatus) (*modelv1.TaskStatus, bool) {
	w.mu.Lock()
	a := w.tasks[t]
	if a == nil || taskstate.Terminal(a.status.GetState()) {
		w.mu.Unlock()
		return nil, false
	}
	was, status := a.status, taskstate.Join(a.status, status)
	a.status, a.acked = status, false
	if status.GetState() != was.GetState() {
		w.addEvent(t, a, actionOf(status))
	}
	w.addEvent(t, a, readinessAction(was, status))
	b := w.queueState(ctx, t, a)
	w.mu.Unlock()
	if taskstate.Terminal(status.GetState()) {
		w.commit(b)
	}
	return status, true
}

// queueState queues the row of a task's state. The caller holds w.mu, so that rows are
// queued in the order of the states.
func (w *Worker) queueState(ctx context.Context, t id.ID, a *assigned) *batch {
	r, err := row(tableStates, t.Bytes(), &journalv1.Task{Status: a.status, Acknowledged: a.acked})
	if err != nil { // invalid UTF-8 from a runtime cannot be encoded
		w.cfg.Log.LogAttrs(ctx, slog.LevelError, "encoding a task's state for the journal failed, skipping it", slog.String("task", t.String()), slog.Any("err", err))
		return w.journal.queue()
	}
	return w.journal.queue(r)
}

// Acknowledge records that the managers have committed a task's status.
func (w *Worker) Acknowledge(ctx context.Context, t id.ID, status *modelv1.TaskStatus) {
	w.mu.Lock()
	defer w.mu.Unlock()
	a := w.tasks[t]
	if a == nil || a.acked || a.status.GetState() != status.GetState() || taskstate.Supersedes(a.status, status) {
		return
	}
	a.acked = true
	w.queueState(ctx, t, a)
}

// unacknowledge drops every acknowledgement and reports all states again, because a new
// history may have begun before those acknowledgements.
func (w *Worker) unacknowledge() {
	w.mu.Lock()
	for _, a := range w.tasks {
		a.acked = false
	}
	w.mu.Unlock()
	w.reportUnacknowledged()
}

// reportUnacknowledged reports every state without an acknowledgement. It holds the lock, so that no newer state is reported
// before.
func (w *Worker) reportUnacknowledged() {
	w.mu.Lock()
	defer w.mu.Unlock()
	for t, a := range w.tasks {
		if a.status != nil && !a.acked {
			w.cfg.Report(t, a.status)
		}
	}
}

// reportProbeAnswers reports the running tasks again that have answered a probe. Below feature level 6, the managers acknowledge
// such a report without storing the answer. They write no log entry for an answer that they have.
func (w *Worker) reportProbeAnswers() {
	w.mu.Lock()
	defer w.mu.Unlock()
	for t, a := range w.tasks {
		if a.status.GetState() == taskstate.Running && a.status.GetProbeAnswer() != modelv1.ProbeAnswer_PROBE_ANSWER_UNSPECIFIED {
			w.cfg.Report(t, a.status)
		}
	}
}

// IsStarting reports whether the container of a task is being started, or is not healthy yet.
func (w *Worker) IsStarting(t id.ID) bool {
	status, _ := w.status(t)
	return status.GetState() == taskstate.Starting
}

// TeamName returns the name of a task's team, which is empty for none, and whether the task is assigned.
func (w *Worker) TeamName(t id.ID) (string, bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if a := w.tasks[t]; a != nil {
		return a.assignment.GetTeam().GetName(), true
	}
	return "", false
}

// status returns a task's known status, and whether the task is assigned.
func (w *Worker) status(t id.ID) (*modelv1.TaskStatus, bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	a := w.tasks[t]
	if a == nil {
		return nil, false
	}
	return a.status, true
}

// Running returns the number of running tasks.
func (w *Worker) Running() int {
	w.mu.Lock()
	defer w.mu.Unlock()
	n := 0
	for _, a := range w.tasks {
		if a.status.GetState() == taskstate.Running {
			n++
		}
	}
	return n
}

// sessionBlock is the number of session counters that one journal write reserves. A
// restart skips the rest of the block. A restart takes longer than sessionBlock
// milliseconds, so restarts do not move the counters ahead of the clock.
const sessionBlock = 100

// NextSession returns the counter of a new session. It is greater than all earlier ones,
// also after a restart. It writes the journal once for sessionBlock counters.
func (w *Worker) NextSession() (uint64, error) {
	w.mu.Lock()
	spent := w.session == w.reserved
	w.mu.Unlock()
	if spent {
		if err := w.reserveSessions(); err != nil {
			return 0, err
		}
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.session++
	w.reserved = max(w.reserved, w.session)
	return w.session, nil
}

// reserveSessions reserves the next block of session counters. The block starts at the
// current time in milliseconds: after the loss of a journal, counters from 1 would look
// older than the node's earlier sessions until the host reboots. A journal's counter
// never decreases, even if the clock does. If the journal cannot be written, sessions
// continue, and only the clock keeps the next daemon's counters greater.
func (w *Worker) reserveSessions() error {
	w.mu.Lock()
	first := max(w.session+1, uint64(max(0, time.Now().UnixMilli())))
	r, err := row(tableFacts, factSession, &journalv1.Head{Session: first + sessionBlock})
	if err != nil {
		w.mu.Unlock()
		return fmt.Errorf("reserve session counters: %w", err)
	}
	w.session, w.reserved = first, first+sessionBlock
	b := w.journal.queue(r)
	w.mu.Unlock()
	w.commit(b)
	return nil
}

// Managers returns the newest stored list of managers; nil if there is none. The caller
// must not change it.
func (w *Worker) Managers() *cav1.ManagerList {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.managers
}

// KeepManagers stores a list of managers and reports whether it replaced the current one.
// It ignores an older list of the same history, and a list of a history other than the
// one this node follows.
func (w *Worker) KeepManagers(list *cav1.ManagerList) (bool, error) {
	w.mu.Lock()
	if !w.newer(list) {
		w.mu.Unlock()
		return false, nil
	}
	r, err := row(tableFacts, factManagers, &journalv1.Head{Managers: list})
	if err != nil {
		w.mu.Unlock()
		return false, fmt.Errorf("store the list of managers: %w", err)
	}
	w.managers = proto.CloneOf(list)
	b := w.journal.queue(r)
	w.mu.Unlock()
	w.commit(b)
	return true, nil
}

// newer reports whether list may replace the current one. The caller holds w.mu.
func (w *Worker) newer(list *cav1.ManagerList) bool {
	held := w.managers
	switch {
	case len(list.GetManagers()) == 0:
		return false
	case len(held.GetHistory()) == 0: // no list, or the first manager's own before its first session
		return true
	case string(held.GetHistory()) == string(list.GetHistory()):
		return list.GetIndex() > held.GetIndex()
	default:
		return string(list.GetHistory()) == string(w.history.Bytes())
	}
}
