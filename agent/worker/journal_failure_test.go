package worker

import (
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	bolt "go.etcd.io/bbolt"
	bolterrors "go.etcd.io/bbolt/errors"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/agent/exec/exectest"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	cav1 "github.com/skep-project/skep/proto/skep/ca/v1"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// setReadOnly reopens the journal's file read-only, or writable again.
func setReadOnly(t *testing.T, j *Journal, readOnly bool) {
	t.Helper()
	j.commitLock <- struct{}{}
	defer func() { <-j.commitLock }()
	err := j.db.Close()
	if err == nil {
		j.db, err = bolt.Open(JournalName, 0o600, &bolt.Options{ReadOnly: readOnly, OpenFile: j.dir.OpenFile})
	}
	if err != nil {
		t.Fatal(err)
	}
}

func (f *fixture) increment(index uint64, put ...*dispatchv1.Assignment) *dispatchv1.Assignments {
	return &dispatchv1.Assignments{History: f.history.Bytes(), Index: index, Put: put}
}

func TestUnwritableJournalStopsButStartsNoTasks(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		stays, stops, goes, prepared, next := id.New(), id.New(), id.New(), id.New(), id.New()
		f.apply(f.complete(5, f.put(stays, 4, taskstate.Running), f.put(stops, 4, taskstate.Running), f.put(goes, 4, taskstate.Running),
			f.put(prepared, 4, taskstate.Ready)))
		setReadOnly(t, f.journal, true)

		m := f.increment(6, f.put(stops, 4, taskstate.Shutdown), f.put(next, 6, taskstate.Running), f.put(prepared, 4, taskstate.Running))
		m.Drop = [][]byte{goes.Bytes()}
		f.apply(m)
		waitForSweep()
		f.wantLast("desired state shutdown", stops, taskstate.Shutdown)
		f.wantContainers("one container removed, none created", stays, stops, prepared)
		if got := f.host.Running(); !slices.Equal(got, []id.ID{stays}) {
			t.Errorf("%v run, want only %v", got, stays)
		}
		if got := f.Applied(); got != 5 {
			t.Errorf("applied index %d, want 5", got)
		}
		if len(f.failures()) != 1 || !errors.Is(f.failures()[0], bolterrors.ErrDatabaseReadOnly) {
			t.Errorf("the worker reported %v, want one error that the journal is read-only", f.failures())
		}

		setReadOnly(t, f.journal, false)
		time.Sleep(2 * journalRetry)
		f.wantLast("assigned while the journal was unwritable", next, taskstate.Running)
		f.wantLast("held while the journal was unwritable", prepared, taskstate.Running)
		if got := f.Applied(); got != 6 {
			t.Errorf("applied index %d, want 6", got)
		}
		if got := f.failures(); len(got) != 2 || got[1] != nil {
			t.Errorf("the worker reported %v, want a second call without an error", got)
		}

		f.crash()
		f.start()
		if _, index := f.Position(); index != 6 || len(f.tasks) != 4 {
			t.Errorf("the journal contains index %d and %d tasks, want 6 and 4", index, len(f.tasks))
		}
		if got := f.tasks[stops].status.GetState(); got != taskstate.Shutdown {
			t.Errorf("the journal contains state %s, want the state of the failed write", taskstate.Name(got))
		}
	})
}

func TestUnwritableJournalCancelsPulls(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		a, b := id.New(), id.New()
		f.host.SetScript(func(exec.Spec) exectest.Script { return exectest.Script{PrepareDelay: time.Minute} })
		f.apply(f.complete(5, f.put(a, 4, taskstate.Running)))
		setReadOnly(t, f.journal, true)
		f.apply(f.increment(6, f.put(b, 6, taskstate.Running)))
		time.Sleep(time.Hour)
		if got := f.host.Running(); len(got) != 0 || f.last(a) != taskstate.Preparing {
			t.Errorf("%v run, and the first task is %s; want none and preparing", got, taskstate.Name(f.last(a)))
		}
		setReadOnly(t, f.journal, false)
		time.Sleep(2 * time.Minute)
		f.wantLast("journal writable again", a, taskstate.Running)
		f.wantLast("journal writable again", b, taskstate.Running)
	})
}

func TestHeldTasksStartLater(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		runs, replaced, stays := id.New(), id.New(), id.New()
		f.host.SetScript(func(spec exec.Spec) exectest.Script {
			if spec.Task == runs { // its image is still being pulled when HoldTasks is called
				return exectest.Script{PrepareDelay: time.Minute}
			}
			return exectest.Script{}
		})
		f.apply(f.complete(5, f.put(runs, 4, taskstate.Running)))
		f.HoldTasks(true)
		f.apply(f.increment(6, f.put(replaced, 6, taskstate.Running), f.put(stays, 6, taskstate.Running)))
		f.apply(f.increment(7, f.put(replaced, 6, taskstate.Shutdown)))
		time.Sleep(time.Hour)
		if got := f.host.Running(); !slices.Equal(got, []id.ID{runs}) || f.Applied() != 7 {
			t.Errorf("%v run at index %d, want only %v at 7", got, f.Applied(), runs)
		}
		f.HoldTasks(false)
		time.Sleep(time.Minute)
		f.wantLast("allowed to start", stays, taskstate.Running)
		f.wantLast("stopped before", replaced, taskstate.Shutdown)
		if n := f.host.Starts(replaced); n != 0 {
			t.Errorf("the stopped task was started %d times, want never", n)
		}
	})
}

func TestWorkerStartsOnFullDisk(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		runs, waits := id.New(), id.New()
		f.apply(f.complete(5, f.put(runs, 4, taskstate.Running)))
		f.host.SetScript(func(exec.Spec) exectest.Script { return exectest.Script{PrepareDelay: time.Hour} })
		f.apply(f.increment(6, f.put(waits, 6, taskstate.Running)))
		f.halt()
		f.host.SetScript(func(exec.Spec) exectest.Script { return exectest.Script{} })
		f.readOnly = true
		var last uint64
		for range 3 {
			f.start()
			for range 2 * sessionBlock {
				n, err := f.NextSession()
				if err != nil || n <= last {
					t.Fatalf("session %d after %d, %v", n, last, err)
				}
				last = n
			}
			list := &cav1.ManagerList{History: f.history.Bytes(), Index: 9, Managers: []*cav1.Manager{{Address: "a"}}}
			if taken, err := f.KeepManagers(list); !taken || err != nil {
				t.Errorf("KeepManagers = %v, %v; want true", taken, err)
			}
			time.Sleep(time.Minute)
			f.wantLast("adopted", runs, taskstate.Running)
			if n := f.host.Starts(waits); n != 0 {
				t.Errorf("a task was started %d times while the journal could not be written", n)
			}
			f.halt()
		}
		f.readOnly = false
		f.start()
		f.wantLast("journal writable again", waits, taskstate.Running)
		if n, err := f.NextSession(); err != nil || n <= last {
			t.Errorf("session %d after %d, %v", n, last, err)
		}
	})
}

func TestOpenJournalDoesNotWrite(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.halt()
		open := func() int {
			j, err := OpenJournal(f.dir, f.kek, f.cluster, f.node)
			if err != nil {
				t.Fatal(err)
			}
			defer j.Close()
			return lastTx(t, j)
		}
		if first, second := open(), open(); first != second {
			t.Errorf("opening the journal wrote %d transactions", second-first)
		}
		f.start()
	})
}

func TestDroppedTemplateIsDeleted(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.apply(f.complete(5))
		var last id.ID
		for n := range uint64(20) {
			next := f.put(id.New(), 10+n, taskstate.Running)
			next.Revision = n + 2
			m := f.increment(10+n, next)
			m.Templates = []*dispatchv1.Template{f.template()}
			m.Templates[0].Revision = next.Revision
			m.Templates[0].RegistryAuth = &modelv1.RegistryAuth{Registry: "r.test", Password: []byte("hunter2")}
			m.DropObjects = []*dispatchv1.ObjectRef{
				{Kind: dispatchv1.ObjectKind_OBJECT_KIND_TEMPLATE, Id: f.service.Bytes(), Number: n + 1},
				{Kind: 99, Id: []byte("of a later version")},
			}
			if !last.IsZero() {
				m.Drop = [][]byte{last.Bytes()}
			}
			f.apply(m)
			last = id.ID(next.GetTask())
		}
		want := []uint64{21}
		if got := revisions(f); !slices.Equal(got, want) {
			t.Errorf("the worker has the templates of revisions %v, want %v", got, want)
		}
		f.crash()
		f.start()
		if got := revisions(f); !slices.Equal(got, want) {
			t.Errorf("the journal contains the templates of revisions %v, want %v", got, want)
		}
		// The worker ignores a manager's order to drop a template that a task needs.
		m := f.increment(40)
		m.DropObjects = []*dispatchv1.ObjectRef{{Kind: dispatchv1.ObjectKind_OBJECT_KIND_TEMPLATE, Id: f.service.Bytes(), Number: 21}}
		f.apply(m)
		if got := revisions(f); !slices.Equal(got, want) {
			t.Errorf("the worker has the templates of revisions %v, want that of its task", got)
		}
	})
}

func TestOutdatedMessageDropsTemplates(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.apply(f.complete(5)) // contains revision 1, which no task refers to
		f.apply(f.increment(9))
		m := f.increment(8)
		m.DropObjects = []*dispatchv1.ObjectRef{{Kind: dispatchv1.ObjectKind_OBJECT_KIND_TEMPLATE, Id: f.service.Bytes(), Number: 1}}
		f.apply(m)
		if got := revisions(f); len(got) != 0 {
			t.Errorf("the worker has the templates of revisions %v, want none", got)
		}
		synctest.Wait()
	})
}

func revisions(f *fixture) (found []uint64) {
	f.Worker.mu.Lock()
	defer f.Worker.mu.Unlock()
	for k := range f.templates {
		found = append(found, k.revision)
	}
	slices.Sort(found)
	return found
}
