package worker

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/sealed"
	"github.com/skep-project/skep/internal/taskstate"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	journalv1 "github.com/skep-project/skep/proto/skep/journal/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// The reasons for which Apply rejects a message. The session leaves the manager after any
// of them.
var (
	// ErrBehind means that a manager sent a complete set older than the applied one.
	ErrBehind = errors.New("the manager's assignments are older than those that this node has applied")
	// ErrHistory means that a manager sent a set of another history without the proof
	// that this history belongs to the cluster.
	ErrHistory = errors.New("the manager has another history of the cluster and sent no proof for it")
	// ErrMalformed means that a message contradicts itself or an earlier one.
	ErrMalformed = errors.New("the manager sent an invalid message")
)

// relation is how an assignment message relates to the applied ones.
type relation uint8

const (
	newer      relation = iota // newer, in the same history
	stale                      // an older increment, already covered
	newHistory                 // the first message of another history
)

// compare decides whether a message is newer than the applied ones and may be applied (see
// "Assignment order" in ordering-rules.md).
func compare(history id.ID, index uint64, a *dispatchv1.Assignments) (relation, error) {
	theirs, err := id.FromBytes(a.GetHistory())
	switch {
	case err != nil || theirs.IsZero() || a.GetIndex() == 0:
		return stale, fmt.Errorf("%w: assignments without history and index", ErrMalformed)
	case history.IsZero() && !a.GetComplete():
		return stale, fmt.Errorf("%w: an increment before any complete set", ErrMalformed)
	case history.IsZero():
		return newer, nil
	case theirs != history && (!a.GetComplete() || !a.GetConfirmed()):
		return stale, fmt.Errorf("%w: its history is %s, this node's is %s", ErrHistory, theirs.Short(), history.Short())
	case theirs != history:
		return newHistory, nil
	case a.GetIndex() < index && a.GetComplete():
		return stale, fmt.Errorf("%w: it sent index %d, this node has applied %d", ErrBehind, a.GetIndex(), index)
	case a.GetIndex() < index:
		return stale, nil
	}
	return newer, nil
}

// change is the effect of a message on the assigned set.
type change struct {
	history        id.ID
	index          uint64
	complete       bool      // the message replaces all assignments
	hold           time.Time // zero: unchanged
	historyChanged bool      // the history changed
	templates      map[templateKey]*dispatchv1.Template
	put            map[id.ID]*assigned
	drop           []id.ID
	// dropped are the templates that the manager dropped. forget are those of them that
	// no task uses.
	dropped, forget []templateKey
	// files is the data of secrets and configs that the message contains. droppedFiles are those
	// that the manager dropped.
	files        map[id.ID]sealed.Secret
	droppedFiles []id.ID
	batch        *batch // has the writes; nil without any
	// attachments are all attachments of cluster volumes; nil in an increment that does not change them.
	attachments *dispatchv1.AssignedAttachments
}

// Apply makes a message durable and applies it. a.Networks must be the complete network state,
// or nil if it has not changed. lease is the manager's value of the node's lease. Apply ignores
// an increment that a newer message has replaced. If it returns an error, the session should
// leave the manager.
//
// While the journal is slow or cannot be written, Apply applies only the orders to stop and remove
// tasks. sync starts the new tasks after the journal is writable again, and only then
// does Applied return the message's index.
func (w *Worker) Apply(ctx context.Context, a *dispatchv1.Assignments, lease time.Duration) error {
	select {
	case w.applying <- struct{}{}:
		defer func() { <-w.applying }()
	case <-ctx.Done():
		return ctx.Err()
	}
	if err := ctx.Err(); err != nil { // select may choose the lock although ctx has ended
		return err
	}
	history, index := w.Position()
	b, err := compare(history, index, a)
	if err != nil {
		return fmt.Errorf("apply assignments: %w", err)
	}
	c, err := w.change(a)
	if err != nil {
		return fmt.Errorf("apply assignments: %w", err)
	}
	if b == stale {
		return w.keepTemplates(c)
	}
	if c.historyChanged = b == newHistory; c.historyChanged {
		c.hold = time.Now().Add(lease)
	}
	writes, err := c.writes(w)
	if err != nil {
		return fmt.Errorf("apply assignments: %w", err)
	}
	if a.GetNetworks() != nil { // other nodes may already use the new state, so it does not wait for the disk
		w.applyNetworks(nodeNetworks{state: a.GetNetworks(), history: c.history, index: c.index})
	}
	if len(writes) > 0 {
		c.batch = w.journal.queue(writes...)
		w.commit(c.batch)
	}
	w.passGenerations(a)
	w.applyChange(ctx, c)
	return nil
}

// change compares a message with the current set.
func (w *Worker) change(a *dispatchv1.Assignments) (*change, error) {
	history, err := id.FromBytes(a.GetHistory())
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrMalformed, err)
	}
	c := &change{
		history: history, index: a.GetIndex(), complete: a.GetComplete(), attachments: a.GetVolumeAttachments(),
		templates: make(map[templateKey]*dispatchv1.Template, len(a.GetTemplates())),
		put:       make(map[id.ID]*assigned, len(a.GetPut())),
	}
	for _, t := range a.GetTemplates() {
		k, err := keyOf(t.GetService(), t.GetRevision())
		if err != nil {
			return nil, fmt.Errorf("%w: template: %w", ErrMalformed, err)
		}
		c.templates[k] = t
	}
	if err := c.addFiles(a); err != nil {
		return nil, err
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, assignment := range a.GetPut() {
		if err := c.addPut(w, assignment, a.GetComplete()); err != nil {
			return nil, err
		}
	}
	return c, c.addDrops(w, a)
}

// addPut adds one assignment; the caller holds w.mu. The template may be missing if the
// task is to end. It may also be missing from a complete set: then the task ended long
// ago and its revision is deleted. An increment without a needed template is an error,
// because this session has not sent the template; another session will. The same applies to the
// data of secrets and configs.
func (c *change) addPut(w *Worker, a *dispatchv1.Assignment, complete bool) error {
	t, err := id.FromBytes(a.GetTask())
	if err != nil || t.IsZero() {
		return fmt.Errorf("%w: an assignment without a task", ErrMalformed)
	}
	k, err := keyOf(a.GetService(), a.GetRevision())
	if err != nil {
		return fmt.Errorf("%w: task %s: %w", ErrMalformed, t.Short(), err)
	}
	template := c.templates[k]
	if template == nil {
		template = w.templates[k]
	}
	if template == nil && !complete && a.GetDesired() <= taskstate.Complete {
		return fmt.Errorf("%w: task %s of revision %d has no template", ErrMalformed, t.Short(), k.revision)
	}
	c.put[t] = &assigned{assignment: a, template: template}
	if complete {
		return nil
	}
	return c.checkFiles(w, t, c.put[t])
}

// addDrops adds the tasks that are not assigned any more and, with a complete set, the
// unused templates. The caller holds w.mu.
func (c *change) addDrops(w *Worker, a *dispatchv1.Assignments) error {
	if !a.GetComplete() {
		for _, b := range a.GetDrop() {
			t, err := id.FromBytes(b)
			if err != nil {
				return fmt.Errorf("%w: drop: %w", ErrMalformed, err)
			}
			c.drop = append(c.drop, t)
		}
		return c.addDropped(w, a.GetDropObjects())
	}
	used := make(map[templateKey]bool)
	for _, p := range c.put {
		k, _ := keyOf(p.assignment.GetService(), p.assignment.GetRevision()) // addPut has checked it
		used[k] = true
	}
	for t := range w.tasks {
		if c.put[t] == nil {
			c.drop = append(c.drop, t)
		}
	}
	for k := range w.templates {
		if !used[k] && c.templates[k] == nil {
			c.forget = append(c.forget, k)
		}
	}
	return nil
}

// addDropped adds the templates that the manager dropped; the caller holds w.mu. It
// ignores objects of other kinds, because this version stores none.
func (c *change) addDropped(w *Worker, objects []*dispatchv1.ObjectRef) error {
	for _, o := range objects {
		if o.GetKind() != dispatchv1.ObjectKind_OBJECT_KIND_TEMPLATE {
			continue
		}
		k, err := keyOf(o.GetId(), o.GetNumber())
		if err != nil {
			return fmt.Errorf("%w: drop a template: %w", ErrMalformed, err)
		}
		c.dropped = append(c.dropped, k)
	}
	if len(c.dropped) > 0 {
		after := maps.Clone(w.tasks)
		for _, t := range c.drop {
			delete(after, t)
		}
		maps.Copy(after, c.put)
		c.forget = unused(c.dropped, after)
	}
	return nil
}

// unused returns the templates that no task refers to. The worker keeps a template that a
// task uses, whatever a manager sends, because the task needs it after a restart.
func unused(templates []templateKey, tasks map[id.ID]*assigned) []templateKey {
	used := make(map[templateKey]bool)
	for _, a := range tasks {
		k, _ := keyOf(a.assignment.GetService(), a.assignment.GetRevision()) // addPut has checked it
		used[k] = true
	}
	return slices.DeleteFunc(slices.Clone(templates), func(k templateKey) bool { return used[k] })
}

// writes returns the rows of the change, for a single commit. There are none for an increment
// that changes only the network state.
func (c *change) writes(w *Worker) ([]write, error) {
	var out []write
	var errs []error
	add := func(table, key []byte, m proto.Message) {
		r, err := row(table, key, m)
		out, errs = append(out, r), append(errs, err)
	}
	for k, t := range c.templates {
		add(tableTemplates, k.bytes(), t)
	}
	for t, a := range c.put {
		add(tableTasks, t.Bytes(), &journalv1.Task{Assignment: a.assignment})
	}
	for _, t := range c.drop {
		out = append(out, deleteRow(tableTasks, t.Bytes()), deleteRow(tableStates, t.Bytes()))
	}
	for _, k := range c.forget {
		out = append(out, deleteRow(tableTemplates, k.bytes()))
	}
	if len(out) == 0 && !c.complete && c.attachments == nil { // after a restart, the index keeps an older attachment from returning
		return nil, nil
	}
	if !c.hold.IsZero() {
		until := binary.BigEndian.AppendUint64(nil, uint64(c.hold.UnixNano()))
		out = append(out, write{table: tableFacts, key: factHold, value: until})
	}
	add(tableFacts, factHead, w.journal.head(c.history, c.index))
	return out, errors.Join(errs...)
}

// applyChange applies a journaled change to the worker's state and wakes the loops that
// act on it.
func (w *Worker) applyChange(ctx context.Context, c *change) {
	w.mu.Lock()
	isNew := w.history != c.history
	w.history, w.index = c.history, c.index
	w.hasCompleteSet = w.hasCompleteSet || c.complete
	if c.historyChanged {
		w.hold, w.applied, w.unwritten, w.leftovers = c.hold, 0, nil, true
	}
	if c.batch.pending() {
		w.unwritten = append(slices.DeleteFunc(w.unwritten, func(u unwritten) bool { return u.batch == c.batch }), unwritten{c.batch, c.index})
	}
	w.updateApplied()
	for k, t := range c.templates {
		w.templates[k] = t
	}
	for _, k := range c.forget {
		delete(w.templates, k)
	}
	for t, p := range c.put {
		p.createdAt, p.batch = time.Now(), c.batch
		if was := w.tasks[t]; was != nil {
			p.status, p.acked, p.createdAt, p.batch = was.status, was.acked, was.createdAt, was.batch
		}
		w.tasks[t] = p
	}
	for _, t := range c.drop {
		if a := w.tasks[t]; a != nil && taskstate.HasContainer(a.status) {
			w.addEvent(t, a, Removed)
		}
		if a := w.tasks[t]; a != nil && a.isExclusive() && !taskstate.Terminal(a.status.GetState()) {
			w.leftovers = true // now, because the next list can be seconds away
		}
		delete(w.tasks, t)
	}
	w.applyFiles(c)
	if c.complete || c.attachments != nil {
		w.cfg.ClusterVolumes.SetAttachments(c.attachments.GetAttachments())
	}
	w.mu.Unlock()
	if c.historyChanged {
		w.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "the cluster has a new history, keeping unassigned containers for one lease",
			slog.String("history", c.history.String()), slog.Uint64("index", c.index))
		w.unacknowledge()
	} else if c.complete {
		w.reportProbeAnswers()
	}
	if isNew && w.cfg.OnHistory != nil {
		w.cfg.OnHistory()
	}
	notify(w.wake)
	if len(c.drop) > 0 || c.historyChanged {
		notify(w.sweep)
	}
}

// keepTemplates stores the templates of an outdated message, because its session will not
// send them again. They become durable no later than the assignments that use them. It
// deletes unused templates that the message drops. It does the same with the data of secrets and
// configs, in memory.
func (w *Worker) keepTemplates(c *change) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.applyFiles(c)
	for _, k := range unused(c.dropped, w.tasks) {
		w.journal.queue(deleteRow(tableTemplates, k.bytes()))
		delete(w.templates, k)
	}
	for k, t := range c.templates {
		if w.templates[k] != nil {
			continue
		}
		r, err := row(tableTemplates, k.bytes(), t)
		if err != nil {
			return fmt.Errorf("apply assignments: %w", err)
		}
		w.journal.queue(r)
		w.templates[k] = t
	}
	return nil
}

// Position returns the highest applied (history, index); zero before the first message.
func (w *Worker) Position() (history id.ID, index uint64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.history, w.index
}

// Desired returns a task's desired state, and whether the task is assigned.
func (w *Worker) Desired(t id.ID) (modelv1.TaskState, bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	a := w.tasks[t]
	if a == nil {
		return 0, false
	}
	return a.assignment.GetDesired(), true
}
