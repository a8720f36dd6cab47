package worker

import (
	"context"
	"errors"
	"fmt"
	"log/slog"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/filespec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/sealed"
	"github.com/skep-project/skep/internal/taskstate"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
)

// files has the data of secrets and configs, by id. It is only in memory: the journal has no part
// of it. The data is empty if the managers do not have the secret or config any more. Worker.mu
// guards the fields.
type files struct {
	data map[id.ID]sealed.Secret
	// arrived is closed and replaced when a manager has sent data or assignments.
	arrived chan struct{}
}

func newFiles() files {
	return files{data: make(map[id.ID]sealed.Secret), arrived: make(chan struct{})}
}

// addFiles adds the data in a message, and the secrets and configs that it drops.
func (c *change) addFiles(a *dispatchv1.Assignments) error {
	c.files = make(map[id.ID]sealed.Secret, len(a.GetFiles()))
	for _, f := range a.GetFiles() {
		x, err := id.FromBytes(f.GetId())
		if err != nil || x.IsZero() {
			return fmt.Errorf("%w: a secret or config without an id", ErrMalformed)
		}
		c.files[x] = sealed.NewSecret(f.GetData())
	}
	for _, o := range a.GetDropObjects() {
		if x, err := id.FromBytes(o.GetId()); err == nil && o.GetKind() == dispatchv1.ObjectKind_OBJECT_KIND_FILE {
			c.droppedFiles = append(c.droppedFiles, x)
		}
	}
	return nil
}

// canStart reports whether the task's container may still have to start. Only then does the node
// need the data of its secrets and configs.
func (a *assigned) canStart() bool {
	return a.status.GetState() < taskstate.Running && a.assignment.GetDesired() <= taskstate.Complete
}

// checkFiles returns an error if no message had the secrets and configs that a new task needs; the
// caller holds w.mu.
func (c *change) checkFiles(w *Worker, t id.ID, a *assigned) error {
	if known := w.tasks[t]; known != nil {
		a = &assigned{assignment: a.assignment, template: a.template, status: known.status}
	}
	if !a.canStart() {
		return nil
	}
	for _, r := range filespec.References(a.template.GetTemplate()) {
		x, err := id.FromBytes(r.GetFile())
		if err != nil {
			return fmt.Errorf("%w: task %s: secret or config %s: %w", ErrMalformed, t.Short(), r.GetName(), err)
		}
		_, sent := c.files[x]
		if _, had := w.files.data[x]; !sent && !had {
			return fmt.Errorf("%w: task %s has no data for %s", ErrMalformed, t.Short(), r.GetName())
		}
	}
	return nil
}

// applyFiles stores the data of a message and deletes what the manager dropped, except data that a
// task still needs. The caller holds w.mu and has changed the tasks.
func (w *Worker) applyFiles(c *change) {
	dropped := c.droppedFiles
	if c.complete {
		for x := range w.files.data {
			if _, sent := c.files[x]; !sent {
				dropped = append(dropped, x)
			}
		}
	}
	if len(dropped) > 0 {
		needed := w.neededFiles()
		for _, x := range dropped {
			if !needed[x] {
				delete(w.files.data, x)
			}
		}
	}
	if len(c.files) == 0 && len(c.put) == 0 {
		return
	}
	for x, data := range c.files {
		w.files.data[x] = data
	}
	close(w.files.arrived)
	w.files.arrived = make(chan struct{})
}

// neededFiles returns the secrets and configs of all tasks that may have to start; the caller
// holds w.mu.
func (w *Worker) neededFiles() map[id.ID]bool {
	needed := make(map[id.ID]bool)
	for _, a := range w.tasks {
		if !a.canStart() {
			continue
		}
		for _, r := range filespec.References(a.template.GetTemplate()) {
			if x, err := id.FromBytes(r.GetFile()); err == nil {
				needed[x] = true
			}
		}
	}
	return needed
}

// fileReader returns readFile for one task.
func (w *Worker) fileReader(t id.ID) func(context.Context, id.ID) (sealed.Secret, error) {
	return func(ctx context.Context, x id.ID) (sealed.Secret, error) { return w.readFile(ctx, t, x) }
}

// readFile returns the data of a secret or config for a container that starts. After a restart of
// the daemon it waits until a manager has sent the data. It returns [taskstate.ErrRejected] if the
// managers do not have the data any more, and [exec.ErrOrphaned] if they do not send it because task t must not start.
func (w *Worker) readFile(ctx context.Context, t, x id.ID) (sealed.Secret, error) {
	for waited := false; ; waited = true {
		w.mu.Lock()
		data, sent := w.files.data[x]
		arrived := w.files.arrived
		w.mu.Unlock()
		switch {
		case sent && data.IsZero():
			return data, taskstate.Reject(errors.New("it was removed from the swarm"))
		case sent:
			return data, nil
		case w.onlyContinues(t):
			return data, exec.ErrOrphaned
		}
		if !waited {
			w.cfg.Log.LogAttrs(ctx, slog.LevelInfo, "a task needs a secret or config to start, waiting for a manager to send it", slog.String("id", x.String()))
		}
		select {
		case <-ctx.Done():
			return sealed.Secret{}, ctx.Err()
		case <-arrived:
		}
	}
}
