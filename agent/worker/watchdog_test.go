package worker

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/agent/exec/exectest"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/sickness"
	"github.com/skep-project/skep/internal/taskstate"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func (f *fixture) onUnresponsive(diskHangs bool, tasks []*modelv1.UnresponsiveTask) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.diskHangs, f.unresponsive = diskHangs, tasks
}

// wantAfter lets virtual time pass, and checks the report of the watchdog, such as "disk ended stuck".
func (f *fixture) wantAfter(d time.Duration, want string) {
	f.t.Helper()
	time.Sleep(d)
	synctest.Wait()
	f.mu.Lock()
	defer f.mu.Unlock()
	var words []string
	if f.diskHangs {
		words = append(words, "frozen")
	}
	for _, u := range f.unresponsive {
		words = append(words, sickness.Describe(u.GetCause()).Name)
		if u.GetProgramEnded() {
			words = append(words, "ended")
		}
		if u.GetStuck() {
			words = append(words, "stuck")
		}
	}
	if got := strings.Join(words, " "); got != want {
		f.t.Errorf("after %v more: reported %q, want %q", d, got, want)
	}
}

func (f *fixture) runOne() id.ID {
	task := id.New()
	f.apply(f.complete(5, f.put(task, 4, taskstate.Running)))
	return task
}

func TestTheEndOfAProgramIsReportedWithoutTheRuntime(t *testing.T) {
	withFixture(t, func(_ *testing.T, f *fixture) {
		task := f.runOne()
		f.host.Hang(exectest.Exits)
		f.wantAfter(time.Hour, "")
		f.host.Exit(task, exec.Exit{})
		f.wantAfter(3*time.Second, "container ended")
		f.wantAfter(time.Minute, "container ended stuck")
		f.host.Hang(0)
		f.wantAfter(time.Second, "")
		f.wantLast("with the runtime", task, taskstate.Complete)
	})
}

func TestATaskWithASilentShimIsStoppedWithoutIt(t *testing.T) {
	withFixture(t, func(_ *testing.T, f *fixture) {
		task := f.runOne()
		f.host.Hang(exectest.Shims | exectest.Kills)
		f.wantAfter(50*time.Second, "shim")
		f.wantAfter(45*time.Second, "shim stuck")
		f.apply(f.complete(6, f.put(task, 4, taskstate.Shutdown)))
		f.wantAfter(time.Hour, "shim stuck")
		f.wantLast("while its process is left", task, taskstate.Running)
		f.host.Hang(exectest.Shims)
		f.wantAfter(time.Second, "")
		f.wantLast("after the kill", task, taskstate.Shutdown)
	})
}

func TestAStartWithoutAnAnswerEndsOnlyByAStop(t *testing.T) {
	withFixture(t, func(_ *testing.T, f *fixture) {
		f.host.Hang(exectest.Starts | exectest.Stops)
		task := f.runOne()
		f.wantAfter(time.Hour, "container stuck")
		f.apply(f.complete(6, f.put(task, 4, taskstate.Shutdown)))
		f.wantAfter(2*time.Second, "")
		f.wantLast("after the stop", task, taskstate.Shutdown)
	})
}

func TestAHungJournalDelaysOnlyNewTasks(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		old, next := f.runOne(), id.New()
		f.journal.commitLock <- struct{}{}
		f.journal.mu.Lock()
		f.journal.writing = newBatch()
		f.journal.mu.Unlock()
		f.apply(f.complete(6, f.put(old, 4, taskstate.Running), f.put(next, 6, taskstate.Running)))
		f.host.Exit(old, exec.Exit{})
		f.wantLast("on the hung disk", old, taskstate.Complete)
		f.wantAfter(62*time.Second, "frozen disk stuck")
		if starts, applied := f.host.Starts(next), f.Applied(); starts != 0 || applied != 5 {
			t.Errorf("%d starts, applied %d; want 0 and 5 before the commit", starts, applied)
		}
		<-f.journal.commitLock
		f.wantLast("after the commit", next, taskstate.Running)
		if f.wantAfter(time.Second, ""); f.Applied() != 6 {
			t.Errorf("applied %d, want 6", f.Applied())
		}
	})
}

func TestAnOverloadedNodeHasNoStuckTasks(t *testing.T) {
	withFixture(t, func(_ *testing.T, f *fixture) {
		f.host.SetScript(func(s exec.Spec) exectest.Script {
			return exectest.Script{StartDelay: time.Duration(s.CreatedIndex) * 50 * time.Second}
		})
		var queue []*dispatchv1.Assignment
		for i := range uint64(5) {
			queue = append(queue, f.put(id.New(), i+1, taskstate.Running))
		}
		f.apply(f.complete(5, queue...))
		for range 30 {
			f.SetRuntimeFault(sickness.Runtime)
			f.wantAfter(10*time.Second, "")
			f.SetRuntimeFault(0)
		}
	})
}

func TestAStopHasTheGracePeriodOfItsAssignment(t *testing.T) {
	withFixture(t, func(_ *testing.T, f *fixture) {
		f.host.SetScript(func(exec.Spec) exectest.Script { return exectest.Script{StopDelay: time.Hour} })
		task := f.runOne()
		stop := f.put(task, 4, taskstate.Shutdown)
		stop.StopGrace = int64(5 * time.Minute)
		f.apply(f.complete(6, stop))
		f.wantAfter(299*time.Second, "")
		f.wantLast("in the grace period", task, taskstate.Running)
		f.wantAfter(time.Second, "")
		f.wantLast("after it", task, taskstate.Shutdown)
	})
}

// Programs often end when their disk returns, a moment before the probe does.
func TestEachStepOfATaskHasItsOwnMinute(t *testing.T) {
	withFixture(t, func(_ *testing.T, f *fixture) {
		f.SetRuntimeFault(sickness.Runtime)
		f.wantAfter(time.Hour, "")
		task := f.runOne()
		f.host.Hang(exectest.Exits)
		f.wantAfter(58*time.Second, "runtime")
		f.wantAfter(time.Hour, "runtime stuck")
		f.host.Exit(task, exec.Exit{})
		f.wantAfter(58*time.Second, "runtime ended")
		f.wantAfter(3*time.Second, "runtime ended stuck")
	})
}
