package worker

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/agent/exec/exectest"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	cav1 "github.com/skep-project/skep/proto/skep/ca/v1"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestAssignedTaskIsRunStoppedAndRemoved(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		a := id.New()
		f.apply(f.complete(5, f.put(a, 4, taskstate.Running)))
		f.wantLast("assigned", a, taskstate.Running)
		if f.Running() != 1 {
			t.Errorf("%d tasks run, want 1", f.Running())
		}
		f.apply(&dispatchv1.Assignments{History: f.history.Bytes(), Index: 6, Put: []*dispatchv1.Assignment{f.put(a, 4, taskstate.Shutdown)}})
		f.wantLast("desired state shutdown", a, taskstate.Shutdown)
		waitForSweep()
		f.wantContainers("stopped but still assigned", a)
		f.apply(&dispatchv1.Assignments{History: f.history.Bytes(), Index: 7, Drop: [][]byte{a.Bytes()}})
		waitForSweep()
		f.wantContainers("dropped")
	})
}

func TestStatsListTheRunningTasks(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		running, waiting := id.New(), id.New()
		f.apply(f.complete(5, f.put(running, 5, taskstate.Running), f.put(waiting, 5, taskstate.Ready)))
		f.wantLast("a task that waits", waiting, taskstate.Ready)
		want := []RunningTask{{Task: running, Service: "web", Slot: 1}}
		if got := f.Stats().Running; !slices.Equal(got, want) {
			t.Errorf("running tasks %v, want %v", got, want)
		}
	})
}

func TestAContainerIsRemovedSoonAfterTheDiskHasRoomAgain(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		a := id.New()
		f.apply(f.complete(5, f.put(a, 4, taskstate.Running)))
		f.diskFull.Store(true)
		f.apply(&dispatchv1.Assignments{History: f.history.Bytes(), Index: 6, Drop: [][]byte{a.Bytes()}})
		waitForSweep()
		f.wantContainers("on a full disk", a)
		f.diskFull.Store(false)
		time.Sleep(sweepBackoff.Max)
		waitForSweep()
		f.wantContainers("with room again")
	})
}

func TestCompleteSetReplacesAndIncrementChanges(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		a, b, c := id.New(), id.New(), id.New()
		f.apply(f.complete(5, f.put(a, 1, taskstate.Running), f.put(b, 1, taskstate.Running)))
		f.apply(&dispatchv1.Assignments{History: f.history.Bytes(), Index: 6, Put: []*dispatchv1.Assignment{f.put(c, 6, taskstate.Running)}})
		f.wantContainers("after an increment", a, b, c)
		f.apply(f.complete(8, f.put(b, 1, taskstate.Running)))
		waitForSweep()
		f.wantContainers("after a complete set", b)
		if n := f.host.Starts(b); n != 1 {
			t.Errorf("an unchanged task was started %d times, want once", n)
		}
	})
}

func TestLowerIndexIsNeverApplied(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		a, b := id.New(), id.New()
		f.apply(f.complete(100, f.put(a, 90, taskstate.Running)))
		if err := f.Apply(t.Context(), f.complete(80), lease); !errors.Is(err, ErrBehind) {
			t.Errorf("an older complete set: %v, want %v", err, ErrBehind)
		}
		f.apply(&dispatchv1.Assignments{History: f.history.Bytes(), Index: 99, Drop: [][]byte{a.Bytes()}}) // outdated
		f.halt()
		f.start()
		if err := f.Apply(t.Context(), f.complete(99), lease); !errors.Is(err, ErrBehind) {
			t.Errorf("an older complete set after a restart: %v, want %v", err, ErrBehind)
		}
		waitForSweep()
		f.wantContainers("after three old messages", a)
		f.apply(f.complete(100, f.put(a, 90, taskstate.Running), f.put(b, 100, taskstate.Running)))
		f.wantContainers("after another set of the same index", a, b)
	})
}

func TestNewHistoryNeedsProofAndKeepsContainersForOneLease(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		a, b := id.New(), id.New()
		f.apply(f.complete(100, f.put(a, 90, taskstate.Running)))
		f.Acknowledge(t.Context(), a, f.tasks[a].status)
		f.history = id.New()
		other := f.complete(70, f.put(b, 60, taskstate.Running))
		if err := f.Apply(t.Context(), other, lease); !errors.Is(err, ErrHistory) {
			t.Errorf("another history without proof: %v, want %v", err, ErrHistory)
		}
		other.Confirmed = true
		other.Complete = false
		if err := f.Apply(t.Context(), other, lease); !errors.Is(err, ErrHistory) {
			t.Errorf("an increment of another history: %v, want %v", err, ErrHistory)
		}
		other.Complete, other.Index = true, 95
		earlier := f.spec(a, &assigned{})
		f.apply(other)
		if got := earlier.History(); got != f.history {
			t.Errorf("the runtime gets the history %s for an earlier task, want the new history %s", got, f.history)
		}
		f.wantLast("of the new history", b, taskstate.Running)
		time.Sleep(lease / 2)
		synctest.Wait()
		f.wantContainers("within the lease", a, b)
		if got := f.host.Running(); len(got) != 2 {
			t.Errorf("containers %v run within the lease, want both", got)
		}
		f.halt()
		f.start() // the journal holds the lease
		time.Sleep(lease/2 - time.Second)
		synctest.Wait()
		f.wantContainers("within the lease, after a restart", a, b)
		time.Sleep(2 * time.Second)
		synctest.Wait()
		f.wantContainers("after the lease", b)
	})
}

func TestNewHistoryGetsAllStatesAgain(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		a := id.New()
		f.apply(f.complete(100, f.put(a, 90, taskstate.Running)))
		f.Acknowledge(t.Context(), a, f.tasks[a].status)
		f.mu.Lock()
		clear(f.reported)
		f.mu.Unlock()
		f.history = id.New()
		next := f.complete(95, f.put(a, 90, taskstate.Running))
		next.Confirmed = true
		f.apply(next)
		f.wantLast("to the new history", a, taskstate.Running)
	})
}

func TestOnlyOwnUnassignedContainersAreRemoved(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		older := f.startUnassigned(f.cluster, f.node, 50)
		newer := f.startUnassigned(f.cluster, f.node, 101)
		foreign := f.startUnassigned(f.cluster, id.New(), 1)
		elsewhere := f.startUnassigned(id.New(), f.node, 1)
		time.Sleep(2 * time.Minute)
		synctest.Wait()
		f.wantContainers("before any set", older, newer, foreign, elsewhere)
		f.apply(f.complete(100))
		time.Sleep(time.Minute)
		synctest.Wait()
		f.wantContainers("after the set at 100", newer, foreign, elsewhere)
		f.apply(&dispatchv1.Assignments{History: f.history.Bytes(), Index: 101})
		time.Sleep(time.Minute)
		synctest.Wait()
		f.wantContainers("after index 101", foreign, elsewhere)
	})
}

func TestRestartAdoptsRunningContainers(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		a, b := id.New(), id.New()
		f.apply(f.complete(5, f.put(a, 4, taskstate.Running), f.put(b, 4, taskstate.Running)))
		f.crash() // no state was durable yet
		f.host.Exit(b, exec.Exit{Code: 9})
		f.start()
		f.wantLast("adopted", a, taskstate.Running)
		f.wantLast("ended meanwhile", b, taskstate.Failed)
		if got := f.reported[a]; !slices.Equal(got, []taskstate.State{taskstate.Running}) {
			t.Errorf("an adopted task went through %v, want only RUNNING", got)
		}
		if f.host.Starts(a) != 1 || f.host.Starts(b) != 1 {
			t.Errorf("started %d and %d times, want once each", f.host.Starts(a), f.host.Starts(b))
		}
	})
}

func TestRestartWithoutRuntimeFailsNoTask(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		a := id.New()
		f.apply(f.complete(5, f.put(a, 4, taskstate.Running)))
		f.crash()
		f.host.SetDown(true)
		f.start()
		time.Sleep(time.Minute)
		if got := f.last(a); got > taskstate.Running {
			t.Errorf("reported %s while the runtime was down, want at most running", taskstate.Name(got))
		}
		f.host.SetDown(false)
		time.Sleep(time.Minute)
		f.wantLast("the runtime is back", a, taskstate.Running)
		if f.host.Starts(a) != 1 {
			t.Errorf("started %d times, want once", f.host.Starts(a))
		}
	})
}

func TestExitIsJournaledAndReportedUntilAcknowledged(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		a := id.New()
		f.apply(f.complete(5, f.put(a, 4, taskstate.Running)))
		f.host.Exit(a, exec.Exit{Code: 3})
		f.wantLast("ended", a, taskstate.Failed)
		f.crash()
		f.host.Vanish(a) // only the journal has its state
		f.start()
		f.wantLast("after a crash", a, taskstate.Failed)
		if got := f.tasks[a].status; got.GetExitCode() != 3 || got.GetError() != "task: non-zero exit (3)" {
			t.Errorf("journaled status %v, want exit code 3", got)
		}
		f.Acknowledge(t.Context(), a, f.tasks[a].status)
		f.halt()
		f.start()
		f.wantLast("once acknowledged", a, taskstate.New)
		if n := f.host.Starts(a); n != 1 {
			t.Errorf("started %d times, want once", n)
		}
	})
}

func TestRelistFindsMissedExit(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		a := id.New()
		f.apply(f.complete(5, f.put(a, 4, taskstate.Running)))
		f.host.Vanish(a)
		time.Sleep(time.Minute)
		f.wantLast("vanished", a, taskstate.Failed)
	})
}

func TestContainerOfEndedTaskIsStopped(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		a := id.New()
		f.apply(f.complete(5, f.put(a, 4, taskstate.Running)))
		f.host.Reboot()
		f.wantLast("rebooted", a, taskstate.Failed)
		f.host.Vanish(a)
		spec := exec.Spec{Cluster: f.cluster, Node: f.node, Task: a, Service: f.service, CreatedIndex: 4, Template: f.template().GetTemplate()}
		c := f.host.Runtime(f.cluster, f.node).Task(spec) // an external cause made it run again
		if err := errors.Join(c.Prepare(t.Context()), c.Start(t.Context())); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		synctest.Wait()
		if got := f.host.Running(); len(got) != 0 {
			t.Errorf("containers %v run, want none", got)
		}
		f.wantContainers("still assigned", a)
	})
}

func TestDropDuringPullLeavesNoContainer(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		a := id.New()
		f.host.SetScript(func(exec.Spec) exectest.Script { return exectest.Script{PrepareDelay: time.Hour} })
		f.apply(f.complete(5, f.put(a, 4, taskstate.Running)))
		f.wantLast("pulling", a, taskstate.Preparing)
		f.apply(f.complete(6))
		time.Sleep(2 * time.Hour)
		synctest.Wait()
		f.wantContainers("dropped")
		if len(f.runners) != 0 {
			t.Errorf("%d runners left, want none", len(f.runners))
		}
	})
}

// TestATaskWithAPinnedVolumeWaitsForUnassignedContainers: after a restore, the container of a task that the
// managers do not know can still write to the volume.
func TestATaskWithAPinnedVolumeWaitsForUnassignedContainers(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		former, database, web := id.New(), id.New(), id.New()
		f.apply(f.complete(5, f.put(former, 4, taskstate.Running)))
		f.wantContainers("before the restore", former)
		f.history = id.New()
		pinned := f.put(database, 8, taskstate.Running)
		pinned.Volumes = []*dispatchv1.AssignedVolume{{Id: id.New().Bytes(), Name: "db", Used: true}}
		restored := f.complete(9, pinned, f.put(web, 8, taskstate.Running))
		restored.Confirmed = true
		f.apply(restored)
		waitForSweep()
		f.wantContainers("while the unassigned container runs", former, web)
		time.Sleep(lease)
		waitForSweep()
		f.wantContainers("after its end", database, web)
	})
}

// TestATaskWithAHostPortWaitsForUnassignedContainers: the container of a task that the managers do not know can still
// listen on the port.
func TestATaskWithAHostPortWaitsForUnassignedContainers(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		former, next := id.New(), id.New()
		f.apply(f.complete(5, f.put(former, 4, taskstate.Running)))
		f.wantContainers("before the restore", former)
		f.history = id.New()
		restored := f.complete(9, f.put(next, 8, taskstate.Running))
		restored.Confirmed = true
		restored.Templates[0].Template.HostPorts = []*modelv1.PublishedPort{{Published: 80, Target: 80}}
		f.apply(restored)
		waitForSweep()
		f.wantContainers("while the unassigned container runs", former)
		time.Sleep(lease)
		waitForSweep()
		f.wantContainers("after its end", next)
	})
}

func TestMalformedAssignmentsAreRejected(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		a := id.New()
		noTemplate := f.complete(9, f.put(a, 4, taskstate.Running))
		noTemplate.Templates, noTemplate.Complete = nil, false
		f.apply(f.complete(1))
		f.templates = map[templateKey]*dispatchv1.Template{}
		for name, m := range map[string]*dispatchv1.Assignments{
			"no history":  {Index: 9, Complete: true},
			"no index":    {History: f.history.Bytes(), Complete: true},
			"no template": noTemplate,
			"bad id":      {History: f.history.Bytes(), Index: 9, Complete: true, Put: []*dispatchv1.Assignment{{Task: []byte{1}}}},
		} {
			if err := f.Apply(t.Context(), m, lease); !errors.Is(err, ErrMalformed) {
				t.Errorf("%s: %v, want %v", name, err, ErrMalformed)
			}
		}
		if _, i := f.Position(); i != 1 {
			t.Errorf("applied index %d, want 1", i)
		}
	})
}

func TestFirstIncrementIsRejected(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		err := f.Apply(t.Context(), &dispatchv1.Assignments{History: f.history.Bytes(), Index: 9}, lease)
		if !errors.Is(err, ErrMalformed) {
			t.Errorf("first increment: %v, want %v", err, ErrMalformed)
		}
	})
}

func TestEndedTaskNeedsNoTemplate(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		ended, stopping := id.New(), id.New()
		m := f.complete(5, f.put(ended, 1, taskstate.Running), f.put(stopping, 1, taskstate.Shutdown))
		m.Templates = nil
		f.apply(m)
		f.wantLast("without a template", ended, taskstate.New)
		f.wantLast("to stop, without a container", stopping, taskstate.Shutdown)
		f.wantContainers("tasks without containers")
	})
}

func TestTemplatesOfOutdatedMessagesAreKept(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		a, b := id.New(), id.New()
		f.apply(f.complete(100))
		stale := f.complete(99)
		stale.Complete, stale.Templates[0].Revision = false, 2
		f.apply(stale) // outdated, but its template is not sent again
		assignment := f.put(a, 101, taskstate.Running)
		assignment.Revision = 2
		f.apply(&dispatchv1.Assignments{History: f.history.Bytes(), Index: 101, Put: []*dispatchv1.Assignment{assignment, f.put(b, 101, taskstate.Running)}})
		f.crash()
		f.start()
		if f.tasks[a].template == nil || f.tasks[b].template == nil {
			t.Error("a template was lost in a crash")
		}
		f.apply(&dispatchv1.Assignments{History: f.history.Bytes(), Index: 102, Complete: true})
		if n := len(f.templates); n != 0 {
			t.Errorf("%d unused templates left, want none", n)
		}
	})
}

func TestSessionCounterIncreasesAcrossCrashes(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		var last uint64
		for range 3 {
			for range 2 {
				n, err := f.NextSession()
				if err != nil || n <= last {
					t.Fatalf("session %d after %d, %v", n, last, err)
				}
				last = n
			}
			f.crash()
			f.start()
		}
	})
}

func TestFirstSessionCounterStartsAtCurrentTime(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		n, err := f.NextSession()
		if err != nil || n < uint64(time.Now().UnixMilli()) {
			t.Errorf("session %d, %v; want at least the current time in milliseconds", n, err)
		}
	})
}

func TestOlderManagerListIsIgnored(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		list := func(history id.ID, index uint64) *cav1.ManagerList {
			return &cav1.ManagerList{History: history.Bytes(), Index: index, Managers: []*cav1.Manager{{Address: "a"}}}
		}
		keep := func(l *cav1.ManagerList, want bool) {
			t.Helper()
			if got, err := f.KeepManagers(l); err != nil || got != want {
				t.Errorf("list %d: stored %v, %v; want %v", l.GetIndex(), got, err, want)
			}
		}
		f.apply(f.complete(5))
		keep(list(f.history, 7), true)
		keep(list(f.history, 6), false)
		keep(&cav1.ManagerList{History: f.history.Bytes(), Index: 9}, false) // an empty list
		other := id.New()
		keep(list(other, 20), false) // another history than the node's
		f.crash()
		f.start()
		if got := f.Managers().GetIndex(); got != 7 {
			t.Fatalf("list of index %d after a restart, want 7", got)
		}
		turn := &dispatchv1.Assignments{History: other.Bytes(), Index: 3, Complete: true, Confirmed: true}
		f.apply(turn)
		keep(list(other, 3), true)
	})
}

func TestRunLeavesContainersRunning(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		a := id.New()
		f.apply(f.complete(5, f.put(a, 4, taskstate.Running)))
		f.halt()
		if got := f.host.Running(); !slices.Equal(got, []id.ID{a}) {
			t.Errorf("containers %v run after the worker ended, want that of its task", got)
		}
		f.start()
	})
}

func TestApplyEndsWithItsContext(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.applying <- struct{}{} // another message is being applied
		ctx, stop := context.WithTimeout(t.Context(), time.Second)
		defer stop()
		if err := f.Apply(ctx, f.complete(5), lease); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("Apply: %v, want the deadline", err)
		}
		<-f.applying
	})
}

func TestATaskGetsTheHostNameThatItsAssignmentHas(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		for name, want := range map[string]string{"previous": "previous", "": "h"} {
			if got := f.spec(id.New(), &assigned{assignment: &dispatchv1.Assignment{NodeHostname: name}}).NodeHostname; got != want {
				t.Errorf("with %q in the assignment: got %q, want %q", name, got, want)
			}
		}
	})
}
