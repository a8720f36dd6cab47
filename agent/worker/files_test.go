package worker

import (
	"bytes"
	"context"
	"errors"
	"io/fs"
	"maps"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const password = "hunter2 in no journal"

// withSecret makes the template of a refer to a secret. With data, a also has the secret.
func withSecret(a *dispatchv1.Assignments, secret id.ID, data string) *dispatchv1.Assignments {
	for _, t := range a.GetTemplates() {
		t.Template.Secrets = []*modelv1.FileReference{{File: secret.Bytes(), Name: "key", Target: "/run/secrets/key"}}
	}
	if data != "" {
		a.Files = []*dispatchv1.FileData{{Id: secret.Bytes(), Data: []byte(data)}}
	}
	return a
}

func (f *fixture) wantFile(what string, task id.ID, want map[string]string) {
	f.t.Helper()
	if got := f.host.Files(task); !maps.Equal(got, want) {
		f.t.Errorf("%s: the container has the files %v, want %v", what, got, want)
	}
}

func dropFile(a *dispatchv1.Assignments, x id.ID) *dispatchv1.Assignments {
	a.DropObjects = []*dispatchv1.ObjectRef{{Kind: dispatchv1.ObjectKind_OBJECT_KIND_FILE, Id: x.Bytes()}}
	return a
}

// heldFiles returns how many secrets and configs the worker has in memory.
func (f *fixture) heldFiles() int {
	f.Worker.mu.Lock()
	defer f.Worker.mu.Unlock()
	return len(f.Worker.files.data)
}

func TestATaskStartsWithItsSecrets(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		task, next, secret := id.New(), id.New(), id.New()
		want := map[string]string{"/run/secrets/key": password}
		f.apply(withSecret(f.complete(5, f.put(task, 4, taskstate.Running)), secret, password))
		f.wantFile("the first task", task, want)
		f.apply(f.increment(6, f.put(next, 6, taskstate.Running)))
		f.wantFile("the next task", next, want)
		f.apply(dropFile(f.increment(7), secret))
		if n := f.heldFiles(); n != 0 {
			t.Errorf("the worker has %d secrets after the manager dropped the only one", n)
		}
		err := f.Apply(context.Background(), f.increment(8, f.put(id.New(), 8, taskstate.Running)), lease)
		if !errors.Is(err, ErrMalformed) {
			t.Errorf("a task without the data of its secret: %v, want the session to end, because the next one sends the data", err)
		}
	})
}

// TestATaskWhoseSecretWasRemovedIsRejected checks that a task does not wait for data that the
// managers do not have: they send the secret without data.
func TestATaskWhoseSecretWasRemovedIsRejected(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		task, next, secret := id.New(), id.New(), id.New()
		a := withSecret(f.complete(5, f.put(task, 4, taskstate.Running)), secret, "")
		a.Files = []*dispatchv1.FileData{{Id: secret.Bytes()}}
		f.apply(a)
		f.wantLast("the first task", task, taskstate.Rejected)
		f.apply(f.increment(6, f.put(next, 6, taskstate.Running)))
		f.wantLast("the next task", next, taskstate.Rejected)
	})
}

// TestASecretIsKeptForTasksThatCanStart checks that neither a drop nor a complete set of another
// manager takes the secret from a task that waits for its start.
func TestASecretIsKeptForTasksThatCanStart(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		task, secret := id.New(), id.New()
		f.apply(withSecret(f.complete(5, f.put(task, 4, taskstate.Ready)), secret, password))
		f.apply(dropFile(f.increment(6), secret))
		f.apply(withSecret(f.complete(7, f.put(task, 4, taskstate.Ready)), secret, ""))
		f.apply(f.increment(8, f.put(task, 4, taskstate.Running)))
		f.wantFile("a task that was ready", task, map[string]string{"/run/secrets/key": password})
		f.apply(f.complete(9))
		if n := f.heldFiles(); n != 0 {
			t.Errorf("the worker has %d secrets without a task", n)
		}
	})
}

// TestAfterARestartATaskWaitsForItsSecrets checks that the journal has no secret, that running
// containers continue without it, and that a task that must still start waits for a manager.
func TestAfterARestartATaskWaitsForItsSecrets(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		running, ready, secret := id.New(), id.New(), id.New()
		set := func(index uint64, desired modelv1.TaskState, data string) *dispatchv1.Assignments {
			return withSecret(f.complete(index, f.put(running, 4, taskstate.Running), f.put(ready, 4, desired)), secret, data)
		}
		f.apply(set(5, taskstate.Ready, password))
		f.halt()
		err := fs.WalkDir(f.dir.FS(), ".", func(path string, d fs.DirEntry, err error) error {
			if err != nil || d.IsDir() {
				return err
			}
			text, err := fs.ReadFile(f.dir.FS(), path)
			if bytes.Contains(text, []byte(password)) {
				t.Errorf("%s contains the secret", path)
			}
			return err
		})
		if err != nil {
			t.Error(err)
		}
		f.start()
		if n := f.heldFiles(); n != 0 {
			t.Errorf("a restarted worker has %d secrets from its journal", n)
		}
		f.apply(set(6, taskstate.Running, ""))
		time.Sleep(time.Hour)
		synctest.Wait()
		f.wantLast("a task without its secret", ready, taskstate.Starting)
		if got := f.host.Running(); len(got) != 1 || got[0] != running {
			t.Errorf("tasks %v run, want only the one that ran before", got)
		}
		f.apply(set(7, taskstate.Running, password))
		f.wantLast("the same task when a manager has sent the secret", ready, taskstate.Running)
	})
}
