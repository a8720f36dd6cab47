package logs

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func (n *testNode) awaitFault(want modelv1.LogDiskFault_Cause) {
	n.Helper()
	n.until("the fault is "+want.String(), func() bool { return Fault(n.runDir()) == want })
}

func (n *testNode) isEmpty(dir string) bool {
	entries, err := os.ReadDir(dir)
	return err == nil && len(entries) == 0
}

func TestASlowDiskCompletesEveryOperation(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d := newDisk(hangTime)
		var callers sync.WaitGroup
		for range 10 * maxOperations { // most of them wait for much longer than hangTime
			callers.Go(func() {
				l := lane{disk: d}
				for range 3 {
					if err := l.run(func() error { time.Sleep(hangTime - time.Millisecond); return nil }); err != nil {
						t.Errorf("a slow operation: %v", err)
					}
				}
			})
		}
		callers.Wait()
	})
}

func TestAHungDiskKeepsNoCallerAndFewThreads(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d, thaw, began := newDisk(hangTime), make(chan struct{}), time.Now()
		var started atomic.Int32
		var callers sync.WaitGroup
		for range 10 * maxOperations {
			callers.Go(func() {
				l := lane{disk: d}
				for range 100 {
					if err := l.run(func() error { started.Add(1); <-thaw; return nil }); !isHang(err) {
						t.Errorf("an operation on a hung disk: %v", err)
					}
				}
			})
		}
		callers.Wait()
		if took := time.Since(began); took > hangTime+time.Second || started.Load() != maxOperations {
			t.Errorf("%d operations have started, and their callers have waited for %v; want %d and about %v", started.Load(), took, maxOperations, hangTime)
		}
		close(thaw)
		synctest.Wait()
		if err := (&lane{disk: d}).run(func() error { return nil }); err != nil || d.lateOperations() != 0 {
			t.Errorf("after the hang: %v, with %d late operations", err, d.lateOperations())
		}
	})
}

// hangOn puts a named pipe in the place of a task's log, so that opening the log hangs until the pipe has a reader, and writing
// to it hangs while the pipe is full.
func (n *testNode) hangOn(task Task) (path string) {
	n.Helper()
	path = filepath.Join(n.logDir(), fileName(task.Name))
	if err := errors.Join(os.MkdirAll(n.logDir(), 0o750), unix.Mkfifo(path, 0o600)); err != nil {
		n.Fatal(err)
	}
	return path
}

func newHangingNode(t *testing.T) (*testNode, Task) {
	t.Helper()
	n, task := newTestNode(t), Task{ID: id.New()}
	n.hang, n.check, task.Name = 500*time.Millisecond, 10*time.Millisecond, "web.1."+task.ID.String()
	return n, task
}

// accountFor returns the number of lines in a log, and the number that it reports as missing.
func accountFor(text string) (written, missing int) {
	for l := range strings.Lines(text) {
		var n int
		_, rest, _ := strings.Cut(l, " ")
		if _, err := fmt.Sscanf(rest, "stderr F skep: %d lines are missing here", &n); err == nil {
			missing += n
		} else {
			written++
		}
	}
	return written, missing
}

func TestAHungLogStopsNoContainerAndEachLineIsWrittenOrCounted(t *testing.T) {
	t.Parallel()
	const lines = 30_000 // more than the pipes hold
	for _, c := range []struct {
		name             string
		openHangs, exits bool
	}{
		{name: "a write hangs"},
		{name: "an open hangs", openHangs: true},
		{name: "the container ends while a write hangs", exits: true},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			n, task := newHangingNode(t)
			path := n.hangOn(task)
			var pipe *os.File
			open := func() {
				var err error
				if pipe, err = os.OpenFile(path, os.O_RDWR, 0); err != nil {
					t.Fatal(err)
				}
				t.Cleanup(func() { pipe.Close() })
			}
			if !c.openHangs {
				open()
			}
			n.write()
			container := n.start(task)
			if err := container.stdout.SetWriteDeadline(time.Now().Add(30 * time.Second)); err != nil {
				t.Fatal(err)
			}
			container.print(container.stdout, strings.Repeat(strings.Repeat("z", 99)+"\n", lines))
			n.awaitFault(hungDisk)
			if c.exits {
				container.exit()
			}
			if c.openHangs {
				open()
			}
			var log messages
			go io.Copy(&log, pipe) // until the cleanup closes the pipe
			n.awaitFault(noFault)
			want := lines
			if !c.exits {
				container.print(container.stdout, "after\n")
				want++
			}
			n.until("the log accounts for every line", func() bool {
				written, missing := accountFor(log.String())
				return missing > 0 && written+missing == want
			})
		})
	}
}

func TestAStallLosesNoLineThatFitsInThePipe(t *testing.T) {
	t.Parallel()
	const lines = 4000
	n, task := newHangingNode(t)
	path := n.hangOn(task)
	n.write()
	c := n.start(task)
	c.print(c.stdout, strings.Repeat(strings.Repeat("z", 99)+"\n", lines))
	c.print(c.stderr, "last words\n")
	c.exit()
	n.awaitFault(hungDisk)
	pipe, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer pipe.Close()
	var log messages
	go io.Copy(&log, pipe) // until the pipe is closed
	var written, missing int
	n.until("the log accounts for every line", func() bool {
		written, missing = accountFor(log.String())
		return written+missing == lines+1
	})
	if missing > 0 {
		t.Errorf("%d lines are missing, want none", missing)
	}
}

func TestHalfEmptyPagesStopNoContainerAndNoHangStopsTheWriter(t *testing.T) {
	t.Parallel()
	n, task := newHangingNode(t)
	n.hangOn(task)
	stop := n.write()
	c := n.start(task)
	if err := c.stderr.SetWriteDeadline(time.Now().Add(30 * time.Second)); err != nil {
		t.Fatal(err)
	}
	for range 1000 { // no two of these lines share a page
		c.print(c.stderr, strings.Repeat("z", os.Getpagesize()/2)+"\n")
	}
	c.exit()
	if err := n.pipes.Remove(task.ID); err != nil {
		t.Error(err)
	}
	stop()
}

func TestAMarkStaysUntilItsLogIsGone(t *testing.T) {
	t.Parallel()
	n, task := newTestNode(t), id.New()
	obstacle := filepath.Join(n.logDir(), fileName("web.1."+task.String()), "file") // a directory with a file cannot be removed
	if err := errors.Join(os.MkdirAll(obstacle, 0o700), n.pipes.Remove(task)); err != nil {
		t.Fatal(err)
	}
	if err := n.pipes.FinishRemovals(); err == nil || n.isEmpty(n.runDir()) {
		t.Errorf("a failed removal: %v; want an error, and the mark", err)
	}
	if err := errors.Join(os.Remove(obstacle), storeFault(n.runDir(), hungDisk)); err != nil {
		t.Fatal(err)
	}
	if err := n.pipes.FinishRemovals(); err != nil || !n.isEmpty(n.logDir()) {
		t.Errorf("with the fault file of an ended writer: %v; want the log removed", err)
	}
}

func TestTheLogOfARemovedTaskWaitsForAWriter(t *testing.T) {
	t.Parallel()
	for _, remove := range []func(*testNode){
		func(n *testNode) { n.write() },
		func(n *testNode) {
			if err := n.pipes.FinishRemovals(); err != nil {
				n.Error(err)
			}
		},
	} {
		n := newTestNode(t)
		stop := n.write()
		c := n.start(Task{})
		c.print(c.stdout, "one\n")
		c.exit()
		c.awaitEnd()
		stop()
		if err := n.pipes.Remove(c.task.ID); err != nil || c.text(0) == "" {
			t.Errorf("removal without a writer: %v, and the log is %q; want the disk untouched", err, c.text(0))
		}
		remove(n)
		n.until("no file of the task is left", func() bool { return n.isEmpty(n.logDir()) && n.isEmpty(n.runDir()) })
	}
}

// hungWriter is a file on a disk that hangs until the channel is closed.
type hungWriter chan struct{}

func (h hungWriter) Write(b []byte) (int, error) { <-h; return len(b), nil }

func TestTheWritersOwnLogStopsNoContainer(t *testing.T) {
	t.Parallel()
	n, hung := newTestNode(t), make(hungWriter)
	if err := os.WriteFile(n.logDir(), nil, 0o600); err != nil { // each write fails, and the writer logs that
		t.Fatal(err)
	}
	cfg := n.writerConfig()
	cfg.Log, cfg.checkInterval = slog.New(slog.NewTextHandler(hung, nil)), 10*time.Millisecond
	ctx, stop := context.WithCancel(t.Context())
	var running sync.WaitGroup
	defer running.Wait()
	defer stop()
	defer close(hung)
	running.Go(func() { RunWriter(ctx, cfg, n.reload, func() {}) })
	c := n.start(Task{})
	if err := c.stdout.SetWriteDeadline(time.Now().Add(30 * time.Second)); err != nil {
		t.Fatal(err)
	}
	c.print(c.stdout, strings.Repeat(strings.Repeat("z", 99)+"\n", 30_000))
	n.awaitFault(failingDisk)
}

func TestReadingAHungDiskReturnsAnError(t *testing.T) {
	t.Parallel()
	n, task := newHangingNode(t)
	path, r := n.hangOn(task), n.reader()
	read := func() error {
		return r.Read(t.Context(), &localv1.ReadLogsRequest{Tasks: []*localv1.LogPosition{{Task: task.ID.Bytes()}}}, func(proto.Message) error { return nil })
	}
	if err := storeFault(n.runDir(), hungDisk); err != nil {
		t.Fatal(err)
	}
	if err := read(); !errors.Is(err, errHung) || r.abandoned.Load() != 0 {
		t.Errorf("while the writer hangs: %v, with %d requests on the disk; want an error without any", err, r.abandoned.Load())
	}
	if err := storeFault(n.runDir(), noFault); err != nil {
		t.Fatal(err)
	}
	r.hangTime = 10 * time.Millisecond
	for range 2 * maxAbandoned {
		if err := read(); !errors.Is(err, errHung) {
			t.Fatalf("while a read hangs: %v, want an error", err)
		}
	}
	if got := r.abandoned.Load(); got != maxAbandoned {
		t.Errorf("%d requests wait for the disk, want %d", got, maxAbandoned)
	}
	pipe, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer pipe.Close()
	n.until("the requests have ended", func() bool { return r.abandoned.Load() == 0 })
}
