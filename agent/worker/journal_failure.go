package worker

import (
	"context"
	"log/slog"
)

// commit makes a batch durable, unless the disk fails or is slow. After a failure, the journal includes the batch in its next
// commit, and journalChanged logs the reason.
func (w *Worker) commit(b *batch) {
	w.journal.commitSoon(b, w.committed)
	w.journal.await(b)
}

// unwritten is a message that the worker has applied before the end of its commit.
type unwritten struct {
	batch *batch
	index uint64
}

// committed lets the tasks of a late commit start.
func (w *Worker) committed() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.unwritten) > 0 {
		w.updateApplied()
		notify(w.wake)
	}
}

// updateApplied sets the result of Applied. The caller holds w.mu.
func (w *Worker) updateApplied() {
	written := w.applied
	for len(w.unwritten) > 0 && !w.unwritten[0].batch.pending() {
		written, w.unwritten = w.unwritten[0].index, w.unwritten[1:]
	}
	if len(w.unwritten) == 0 {
		written = w.index
	}
	if w.journal.Failure() == nil {
		w.applied = written
	}
}

// journalChanged handles a new reason for which the journal cannot be written. A nil err
// means that it can be written again.
func (w *Worker) journalChanged(err error) {
	if err != nil {
		w.cfg.Log.LogAttrs(context.Background(), slog.LevelError, "the agent cannot write its journal, will retry; until then it starts no tasks",
			slog.Any("err", err))
	} else {
		w.cfg.Log.LogAttrs(context.Background(), slog.LevelInfo, "the agent can write its journal again")
		w.mu.Lock()
		w.updateApplied()
		w.mu.Unlock()
	}
	if w.cfg.OnJournal != nil {
		w.cfg.OnJournal(err)
	}
	notify(w.wake)
	notify(w.sweep)
}

// Applied returns the index of the newest assignments that are journaled and applied; 0
// if there are none of the current history.
func (w *Worker) Applied() uint64 {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.applied
}
