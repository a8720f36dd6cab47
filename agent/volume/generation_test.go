package volume

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
)

// A countingHost is a node with the pinned volume db, whose daemon keeps the generations.
type countingHost struct {
	*testing.T
	m                  *Manager
	pin                exec.Pin
	connected, stopped atomic.Bool
	end                func()
}

// withCountingHost runs a test after a first task has got the volume.
func withCountingHost(t *testing.T, test func(h *countingHost, task id.ID)) {
	t.Helper()
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h := &countingHost{T: t, m: New(t.TempDir()), pin: exec.Pin{ID: id.New()}, end: func() {}}
		defer func() { h.end() }()
		h.restart()
		h.connect(0)
		task, err := h.start()
		must(t, err)
		h.pin.Used = true
		test(h, task)
	})
}

// restart starts another daemon, which has no session yet.
func (h *countingHost) restart() {
	h.end()
	h.m = New(h.m.dir)
	h.connected.Store(false)
	ctx, stop := context.WithCancel(h.Context())
	var running sync.WaitGroup
	running.Go(func() {
		h.m.KeepGenerations(ctx, h.connected.Load, func(id.ID, string) { h.stopped.Store(true) }, slog.New(slog.DiscardHandler))
	})
	h.end = func() { stop(); running.Wait() }
	synctest.Wait()
}

// connect opens a session with managers that know a generation.
func (h *countingHost) connect(known uint64) {
	h.m.ExpectGenerations([]*dispatchv1.AssignedVolume{{Id: h.pin.ID.Bytes(), Name: "db", Generation: known}}, true)
	h.connected.Store(true)
	h.pass(connectionPoll)
}

func (*countingHost) pass(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

func (h *countingHost) start() (id.ID, error) {
	defer synctest.Wait()
	task := id.New()
	_, err := h.m.Attach(h.Context(), task, exec.Volume{Name: "db", Pin: &h.pin})
	return task, err
}

func (h *countingHost) reported() uint64 {
	h.Helper()
	synctest.Wait()
	all := h.m.Generations()
	if len(all) != 1 || all[0].GetName() != "db" || id.ID(all[0].GetId()) != h.pin.ID {
		h.Fatalf("the node reports %v, want the generation of db", all)
	}
	return all[0].GetGeneration()
}

// snapshot returns a function that returns the counter to its present value.
func (h *countingHost) snapshot() (revert func()) {
	text, err := os.ReadFile(h.m.path("db", generationFile))
	must(h.T, err)
	return func() { must(h.T, os.WriteFile(h.m.path("db", generationFile), text, 0o600)) }
}

func (h *countingHost) wantRefusal() {
	h.Helper()
	if _, err := h.start(); !errors.Is(err, taskstate.ErrRejected) || !strings.Contains(err.Error(), "ctl volume use NODE/db") {
		h.Errorf("a task with older data gets %v, want a rejection with the command", err)
	}
}

func TestTheGenerationRisesOnlyWhileTasksUseTheVolume(t *testing.T) {
	withCountingHost(t, func(h *countingHost, task id.ID) {
		step := func(what string, want uint64, do func()) {
			before := h.reported()
			do()
			if got := h.reported() - before; got != want {
				h.Errorf("%s raises the generation by %d, want %d", what, got, want)
			}
		}
		step("a task that runs for three periods", 3, func() { h.pass(3 * generationPeriod) })
		step("its end", 1, func() { must(h.T, h.m.Unmount(h.Context(), task)) })
		step("an hour without a task", 0, func() { h.pass(time.Hour) })
		step("the next task", 1, func() { _, err := h.start(); must(h.T, err) })
		step("an hour without managers", 0, func() { h.restart(); h.pass(time.Hour) })
		step("the next session", 1, func() { h.connect(h.reported()) })
		if h.stopped.Load() {
			h.Error("a task on current data was stopped")
		}
	})
}

func TestOlderDataDoesNotCatchUpAndIsRefusedUntilItIsAccepted(t *testing.T) {
	withCountingHost(t, func(h *countingHost, _ id.ID) {
		revert, old := h.snapshot(), h.reported()
		h.pass(generationPeriod)
		revertToLatest, known := h.snapshot(), h.reported()
		revert()
		h.restart()
		h.pass(time.Hour) // the container of the snapshot runs
		h.connect(known)
		h.wantRefusal()
		h.pass(time.Hour)
		if got := h.reported(); got != old || !h.stopped.Load() {
			h.Errorf("generation %d, task stopped: %t; want %d and a stop", got, h.stopped.Load(), old)
		}

		_, err := h.m.Rename(h.Context(), &dispatchv1.RenameVolumeRequest{Id: h.pin.ID.Bytes(), Name: "db", Source: "db", KeepAs: "before", Generation: known})
		must(h.T, err)
		accepted := h.reported()
		h.connect(accepted)
		if _, err := h.start(); err != nil {
			h.Errorf("a task with accepted data: %v", err)
		}

		revertToLatest() // it lacks what was written after the acceptance
		h.restart()
		h.connect(accepted)
		h.wantRefusal()
	})
}

func TestADiskThatReturnsWhileTheDaemonRunsIsNoticed(t *testing.T) {
	withCountingHost(t, func(h *countingHost, _ id.ID) {
		revert, old := h.snapshot(), h.reported()
		h.pass(generationPeriod)
		revert()
		h.pass(5 * generationPeriod)
		if got := h.reported(); got != old || !h.stopped.Load() {
			h.Errorf("generation %d, task stopped: %t; want %d and a stop", got, h.stopped.Load(), old)
		}
	})
}

func TestAVolumeWithoutACounterPassesAndGetsAHigherOne(t *testing.T) {
	for name, lose := range map[string]func(path string) error{
		"missing": os.Remove,
		"damaged": func(path string) error { return os.WriteFile(path, []byte("{"), 0o600) },
	} {
		t.Run(name, func(t *testing.T) {
			withCountingHost(t, func(h *countingHost, _ id.ID) {
				must(h.T, lose(h.m.path("db", generationFile)))
				h.restart()
				h.connect(50)
				if _, err := h.start(); err != nil || h.reported() != 51 {
					h.Errorf("got %v and generation %d, want a start and 51", err, h.reported())
				}
			})
		})
	}
}

func TestACounterThatCannotBeWrittenStopsNoTaskAndIsNotReported(t *testing.T) {
	withCountingHost(t, func(h *countingHost, _ id.ID) {
		before, obstacle := h.reported(), h.m.path("db", generationFile+".new")
		must(h.T, os.MkdirAll(obstacle+"/full", 0o700))
		_, err := h.start()
		h.pass(3 * generationPeriod)
		if got := h.reported(); err != nil || got != before || h.stopped.Load() {
			h.Errorf("got %v, generation %d, a stop: %t; want a start, %d and no stop", err, got, h.stopped.Load(), before)
		}
		must(h.T, os.RemoveAll(obstacle))
		if h.pass(generationPeriod); h.reported() != before+1 {
			h.Errorf("generation %d after the repair, want %d", h.reported(), before+1)
		}
	})
}

func TestAValueIsNotReportedBeforeItIsSynced(t *testing.T) {
	withCountingHost(t, func(h *countingHost, _ id.ID) {
		must(h.T, os.WriteFile(h.m.path("db", generationFile), []byte(`{"format":1,"generation":99}`), 0o600))
		if got := h.m.Generations(); len(got) > 0 {
			h.Errorf("the node reports %v, which a power failure can undo", got)
		}
	})
}

func TestAMoveRefusesOlderDataAndContinuesTheCounter(t *testing.T) {
	t.Parallel()
	s := newTestSwarm(t)
	m := newTestMove(t, newTestNode(t, s), newTestNode(t, s))
	m.from.volumes.ExpectGenerations([]*dispatchv1.AssignedVolume{{Id: m.send.GetId(), Name: "db", Generation: 7}}, true)
	if err := m.run(t); err == nil || !strings.Contains(err.Error(), olderData) {
		t.Errorf("the move of older data: got %v, want a refusal", err)
	}

	m = newTestMove(t, newTestNode(t, s), newTestNode(t, s))
	m.receive.Generation = 7
	must(t, m.run(t))
	if got, err := m.to.volumes.readGeneration("db"); got != 8 {
		t.Errorf("the copy has generation %d, %v; want 8", got, err)
	}
}
