package worker

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/agent/exec/exectest"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
)

func TestStopWithHostStopsAllContainers(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.host.SetScript(func(exec.Spec) exectest.Script { return exectest.Script{StopDelay: 3 * time.Second} })
		a, b, next := id.New(), id.New(), id.New()
		f.apply(f.complete(5, f.put(a, 4, taskstate.Running), f.put(b, 4, taskstate.Running)))
		newer := f.startUnassigned(f.cluster, f.node, 9) // a later message may assign its task
		began := time.Now()
		if err := f.StopWithHost(t.Context()); err != nil {
			t.Fatal(err)
		}
		if took := time.Since(began); took < 3*time.Second || took > 6*time.Second {
			t.Errorf("StopWithHost took %v, want 3s for all tasks and 3s for the other container", took)
		}
		if got := f.host.Running(); len(got) > 0 {
			t.Errorf("containers %v still run, want none; %v has no runner", got, newer)
		}
		f.wantLast("after the stop", a, taskstate.Orphaned)
		f.wantLast("after the stop", b, taskstate.Orphaned)

		f.apply(f.complete(6, f.put(a, 4, taskstate.Running), f.put(next, 6, taskstate.Running)))
		waitForSweep()
		if got := f.host.Running(); len(got) > 0 {
			t.Errorf("containers %v were started after the stop, want none", got)
		}
	})
}

func TestStopWithHostEndsWithItsContext(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.host.SetScript(func(exec.Spec) exectest.Script { return exectest.Script{StopDelay: 9 * time.Second} })
		f.apply(f.complete(5, f.put(id.New(), 4, taskstate.Running)))
		ctx, stop := context.WithTimeout(t.Context(), time.Second)
		defer stop()
		if err := f.StopWithHost(ctx); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("StopWithHost: %v, want the deadline", err)
		}
	})
}

// oneStuck is a runtime that cannot stop one container.
type oneStuck struct {
	exec.Runtime
	task id.ID
}

type stuck struct{ exec.Controller }

func (o oneStuck) Task(spec exec.Spec) exec.Controller {
	if spec.Task == o.task {
		return stuck{o.Runtime.Task(spec)}
	}
	return o.Runtime.Task(spec)
}

func (stuck) Shutdown(context.Context) error { return exec.ErrUnavailable }

func TestAContainerThatCannotBeStoppedKeepsNoOtherRunning(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.host.SetScript(func(exec.Spec) exectest.Script { return exectest.Script{StopDelay: 3 * time.Second} })
		left := f.startUnassigned(f.cluster, f.node, 9)
		f.startUnassigned(f.cluster, f.node, 9)
		w := &Worker{cfg: Config{Cluster: f.cluster, Node: f.node, Runtime: oneStuck{f.host.Runtime(f.cluster, f.node), left}}}
		if err := w.stopOthers(t.Context()); !exec.Unavailable(err) || len(f.host.Running()) != 1 {
			t.Errorf("containers %v run after the error %v, want only %v", f.host.Running(), err, left)
		}
	})
}

func TestAHostStopsItsGlobalTasksLast(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.host.SetScript(func(s exec.Spec) exectest.Script {
			return exectest.Script{StopDelay: time.Duration(s.Slot) * 5 * time.Second}
		})
		collector := id.New()
		global := f.put(collector, 4, taskstate.Running)
		global.Slot = 0
		f.apply(f.complete(5, global, f.put(id.New(), 4, taskstate.Running)))
		stopped := make(chan error)
		go func() { stopped <- f.StopWithHost(t.Context()) }()
		f.wantLast("while the application stops", collector, taskstate.Running)
		if err := <-stopped; err != nil {
			t.Fatal(err)
		}
		f.wantLast("at the end", collector, taskstate.Orphaned)
	})
}

func TestAHostStopsATaskWithDataAfterItsClients(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.host.SetScript(func(s exec.Spec) exectest.Script {
			return exectest.Script{StopDelay: time.Duration(1-len(s.Pins)) * 5 * time.Second}
		})
		database := id.New()
		withData := f.put(database, 4, taskstate.Running)
		withData.Volumes = []*dispatchv1.AssignedVolume{{Name: "db"}}
		f.apply(f.complete(5, withData, f.put(id.New(), 4, taskstate.Running)))
		stopped := make(chan error)
		go func() { stopped <- f.StopWithHost(t.Context()) }()
		f.wantLast("while the client stops", database, taskstate.Running)
		if err := <-stopped; err != nil {
			t.Fatal(err)
		}
		f.wantLast("at the end", database, taskstate.Orphaned)
	})
}
