package logs

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/internal/testenv"
)

func TestLinesHaveTheirTimeAndStream(t *testing.T) {
	t.Parallel()
	n := newTestNode(t)
	n.write()
	began := time.Now()
	c := n.start(Task{})
	c.print(c.stdout, "one\ntwo\r\n\nthr")
	c.print(c.stdout, "ee\n")
	n.until("three lines", func() bool { return strings.Count(c.text(0), "\n") == 4 })
	c.print(c.stderr, "failed\n")
	n.until("the error", func() bool { return strings.Count(c.text(0), "\n") == 5 })
	c.print(c.stdout, "the end")
	c.exit()
	c.awaitEnd()
	if got, want := c.text(0), "stdout F one\nstdout F two\r\nstdout F \nstdout F three\nstderr F failed\nstdout F the end\n"; got != want {
		t.Errorf("log\n%s\nwant\n%s", got, want)
	}
	data, err := os.ReadFile(c.path(0))
	if err != nil {
		t.Fatal(err)
	}
	last := began.UnixNano() - 1
	for line := range bytes.Lines(data) {
		l, err := parseLine(bytes.TrimSuffix(line, []byte("\n")))
		if err != nil || l.Time <= last || l.Time > time.Now().UnixNano() {
			t.Errorf("line %q: %v, time %v after %v", line, err, l.Time, last)
		}
		last = l.Time
	}
}

func TestLongLinesAreWrittenInParts(t *testing.T) {
	t.Parallel()
	n := newTestNode(t)
	n.write()
	c := n.start(Task{})
	long := strings.Repeat("x", 2*bufferSize+5)
	c.print(c.stdout, long+"\nshort\n")
	c.exit()
	c.awaitEnd()
	part := strings.Repeat("x", bufferSize)
	if want := "stdout P " + part + "\nstdout P " + part + "\nstdout F xxxxx\nstdout F short\n"; c.text(0) != want {
		t.Errorf("log of %d bytes, want %d: two parts, the rest and another line", len(c.text(0)), len(want))
	}
}

func TestLogIsRotated(t *testing.T) {
	t.Parallel()
	n := newTestNode(t)
	n.write()
	c := n.start(Task{MaxSize: 4096, MaxFiles: 3})
	for i := range 1000 {
		c.print(c.stdout, fmt.Sprintf("line %d\n", i))
	}
	c.exit()
	c.awaitEnd()
	if text := c.text(2) + c.text(1) + c.text(0); !strings.HasSuffix(text, "line 998\nstdout F line 999\n") || strings.Count(text, "\n") < 100 {
		t.Errorf("the log ends with %q", text[max(0, len(text)-50):])
	}
	for i, want := range []bool{true, true, true, false} {
		info, err := os.Stat(c.path(i))
		if (err == nil) != want || want && info.Size() > 4096 {
			t.Errorf("file %d: %v, %v; want it: %t, with at most 4096 bytes", i, info, err, want)
		}
	}
	if err := n.pipes.Remove(c.task.ID); err != nil {
		t.Error(err)
	}
	n.until("no file of the task is left", func() bool { return n.isEmpty(n.logDir()) && n.isEmpty(n.runDir()) })
}

func TestAFailedRotationIsLoggedOnce(t *testing.T) {
	t.Parallel()
	n := newTestNode(t)
	n.write()
	c := n.start(Task{MaxSize: 1 << 10, MaxFiles: 2})
	if err := os.MkdirAll(c.path(1), 0o700); err != nil { // the log cannot get this name
		t.Fatal(err)
	}
	for i := range 50 {
		line := fmt.Sprintf("%d %s\n", i, strings.Repeat("-", 100))
		c.print(c.stdout, line)
		n.until("the line is in the log", func() bool { return strings.HasSuffix(c.text(0), line) })
	}
	if got := strings.Count(n.log.String(), "rotating a log failed"); got != 1 {
		t.Errorf("%d messages, want 1", got)
	}
}

func TestOneFileIsEmptiedAtItsLimit(t *testing.T) {
	t.Parallel()
	n := newTestNode(t)
	n.write()
	c := n.start(Task{MaxSize: 4096, MaxFiles: 1})
	c.print(c.stdout, strings.Repeat("0123456789\n", 200)+"last\n")
	c.exit()
	c.awaitEnd()
	files, err := os.ReadDir(n.logDir())
	if err != nil || len(files) != 1 || !strings.HasSuffix(c.text(0), "stdout F last\n") {
		t.Errorf("files %v, %v; want one with the last line", files, err)
	}
}

// TestKilledWriterLosesNoLine kills the writer again and again while a container writes. Each line
// must be in the log once, in order.
func TestKilledWriterLosesNoLine(t *testing.T) {
	testenv.Slow(t)
	const lines, kills = 200_000, 25
	n := newTestNode(t)
	kill := n.writeInProcess()
	c := n.start(Task{MaxSize: 64 << 20, MaxFiles: 1})
	var printing sync.WaitGroup
	printing.Go(func() {
		out := bufio.NewWriterSize(c.stdout, 3000)
		for i := range lines {
			fmt.Fprintf(out, "line %d %s\n", i, strings.Repeat("y", i%97))
			if i%(lines/kills/4) == 0 {
				time.Sleep(time.Millisecond) // so that the writer is sometimes idle when it is killed
			}
		}
		if err := out.Flush(); err != nil {
			t.Error(err)
		}
	})
	for i := range kills {
		n.until("more lines", func() bool {
			info, err := os.Stat(c.path(0))
			return err == nil && info.Size() > int64(i*100_000)
		})
		kill()
		kill = n.writeInProcess()
	}
	printing.Wait()
	c.exit()
	c.awaitEnd()
	kill()
	i := 0
	for line := range strings.Lines(c.text(0)) {
		if want := fmt.Sprintf("stdout F line %d %s\n", i, strings.Repeat("y", i%97)); line != want {
			t.Fatalf("line %d is %q, want %q", i, line, want)
		}
		i++
	}
	if i != lines {
		t.Errorf("%d lines, want %d", i, lines)
	}
}

func TestQuietStreamsHoldNoBuffers(t *testing.T) {
	t.Parallel()
	n := newTestNode(t)
	n.quiet = time.Millisecond
	n.write()
	c := n.start(Task{})
	want := ""
	for i := range 3 {
		n.until("no buffers", func() bool { return c.buffered() == 0 })
		line := fmt.Sprintf("line %d\n", i)
		c.print(c.stdout, line)
		want += "stdout F " + line
		n.until("the line", func() bool { return c.text(0) == want })
	}
	c.print(c.stderr, "the beginning ")
	n.until("the buffers of one stream", func() bool { return c.buffered() == 2*bufferSize })
	c.print(c.stderr, "and the end")
	c.exit()
	c.awaitEnd()
	if want += "stderr F the beginning and the end\n"; c.text(0) != want {
		t.Errorf("log\n%s\nwant\n%s", c.text(0), want)
	}
}

// TestWithoutMemoryForItsBuffersAStreamWaits fills the tmpfs of the pipes.
func TestWithoutMemoryForItsBuffersAStreamWaits(t *testing.T) {
	n := newTestNode(t)
	n.mountTmpfs(n.runDir())
	n.write()
	c := n.start(Task{})
	state := filepath.Join(n.runDir(), c.task.ID.String(), "state")
	n.until("the log writer", func() bool { _, err := os.Stat(state); return err == nil })
	filler := filepath.Join(n.runDir(), "filler")
	if err := os.WriteFile(filler, make([]byte, 64<<10), 0o600); !errors.Is(err, unix.ENOSPC) {
		t.Fatalf("fill the tmpfs: %v, want no space left", err)
	}
	c.print(c.stdout, "waits\n")
	n.until("the attempt to get memory", func() bool { return strings.Contains(n.log.String(), "no memory for the output") })
	if c.text(0) != "" {
		t.Errorf("log %q without memory for the buffers", c.text(0))
	}
	if err := os.Remove(filler); err != nil {
		t.Fatal(err)
	}
	n.until("the line", func() bool { return c.text(0) == "stdout F waits\n" })
}

func TestOutputOfAContainerThatEndsWithoutAWriterIsKept(t *testing.T) {
	t.Parallel()
	n := newTestNode(t)
	c := n.start(Task{})
	c.print(c.stdout, strings.Repeat("0123456789abcde\n", pipeSize/16))
	c.exit()
	n.write()
	c.awaitEnd()
	if got := strings.Count(c.text(0), "stdout F 0123456789abcde\n"); got != pipeSize/16 {
		t.Errorf("%d lines, want %d", got, pipeSize/16)
	}
}

// TestInterruptedBatchIsCompleted interrupts the writing of a batch after each number of bytes.
func TestInterruptedBatchIsCompleted(t *testing.T) {
	t.Parallel()
	const input = "one\ntwo\nthr"
	n := newTestNode(t)
	if err := os.MkdirAll(n.logDir(), 0o750); err != nil {
		t.Fatal(err)
	}
	size := 2*prefixLen + len("one\ntwo\n")
	for written := 0; written <= size; written += 7 {
		c := n.start(Task{})
		w, err := openTask(filepath.Join(n.runDir(), c.task.ID.String()), newKeeper(n.writerConfig(), -1))
		if err != nil {
			t.Fatal(err)
		}
		copy(w.state.buffer(0, 0), input)
		h := header{batch: 1, at: 12345, length: 8, input: int64(len(input)), seen: 1}
		w.state.store(h)
		w.format(&h)
		if err := os.WriteFile(c.path(0), w.text[:written], 0o600); err != nil {
			t.Fatal(err)
		}
		w.close()

		stop := n.write()
		c.print(c.stdout, "ee\n")
		c.exit()
		c.awaitEnd()
		stop()
		if want := "stdout F one\nstdout F two\nstdout F three\n"; c.text(0) != want {
			t.Errorf("killed after %d bytes: log\n%s\nwant\n%s", written, c.text(0), want)
		}
	}
}

// mountSmallDisk mounts a disk of 64 KiB for the logs.
func (n *testNode) mountSmallDisk() {
	n.Helper()
	if err := os.Mkdir(n.logDir(), 0o750); err != nil {
		n.Fatal(err)
	}
	n.mountTmpfs(n.logDir())
}

// mountTmpfs mounts a tmpfs of 64 KiB at dir.
func (n *testNode) mountTmpfs(dir string) {
	n.Helper()
	testenv.Need(n, testenv.Root)
	if err := unix.Mount("tmpfs", dir, "tmpfs", 0, "size=64k"); err != nil {
		n.Fatal(err)
	}
	n.Cleanup(func() { unix.Unmount(dir, unix.MNT_DETACH) })
}

func TestFailedWriteDoesNotExtendAnEmptiedLog(t *testing.T) {
	n := newTestNode(t)
	n.mountSmallDisk()
	f := logFile{path: filepath.Join(n.logDir(), "log"), owner: n.runDir(), group: -1}
	defer f.close()
	if err := f.append([]byte("before\n"), 0); err != nil {
		t.Fatal(err)
	}
	if err := os.Truncate(f.path, 0); err != nil {
		t.Fatal(err)
	}
	if err := f.append(make([]byte, 100<<10), int64(len("before\n"))); err == nil {
		t.Fatal("100 KiB fit on a disk of 64 KiB")
	}
	if data, err := os.ReadFile(f.path); err != nil || len(data) != 0 {
		t.Errorf("the log has %q, %v; want nothing", data, err)
	}
}

func TestFullDiskStopsNoContainerAndTheMissingLinesAreCounted(t *testing.T) {
	n := newTestNode(t)
	n.mountSmallDisk()
	other := filepath.Join(n.logDir(), "other")
	if err := os.WriteFile(other, make([]byte, 60<<10), 0o600); err != nil {
		t.Fatal(err)
	}
	n.check = 10 * time.Millisecond
	n.write()
	c := n.start(Task{})
	c.print(c.stdout, "before\n")
	n.until("the first line", func() bool { return c.text(0) == "stdout F before\n" })
	// The pipe and the buffer hold less, so the writer has to drop lines.
	line := strings.Repeat("z", 99) + "\n"
	c.print(c.stdout, strings.Repeat(line, 30_000))
	n.awaitFault(fullDisk)
	if err := os.Remove(other); err != nil {
		t.Fatal(err)
	}
	n.until("a line after the disk has space", func() bool {
		c.print(c.stdout, "after\n")
		return strings.Contains(c.text(0), "after\n")
	})
	missing, written := 0, 0
	for l := range strings.Lines(c.text(0)) {
		var n int
		if _, err := fmt.Sscanf(l, "stderr F skep: %d lines are missing here", &n); err == nil {
			missing += n
		} else if strings.HasSuffix(l, line) {
			written++
		}
	}
	if missing == 0 || missing+written < 30_000 || missing+written > 31_000 {
		t.Errorf("%d lines are missing and %d were written, want 30000 together", missing, written)
	}
	if err := n.pipes.Remove(c.task.ID); err != nil {
		t.Fatal(err)
	}
	n.awaitFault(noFault)
}

// TestMissingDirectoryStopsNoContainer puts a file in the place of the directory of the logs.
func TestMissingDirectoryStopsNoContainer(t *testing.T) {
	t.Parallel()
	n := newTestNode(t)
	if err := os.WriteFile(n.logDir(), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	n.write()
	c := n.start(Task{})
	c.print(c.stdout, strings.Repeat(strings.Repeat("z", 99)+"\n", 30_000)) // more than the pipe and the buffer hold
	if err := os.Remove(n.logDir()); err != nil {
		t.Fatal(err)
	}
	n.reload <- os.Interrupt
	n.until("a line in the new directory", func() bool {
		c.print(c.stdout, "after\n")
		return strings.Contains(c.text(0), "stdout F after\n")
	})
	if !strings.Contains(c.text(0), "lines are missing here") {
		t.Errorf("log\n%.500s\nwant the number of the missing lines", c.text(0))
	}

	if err := os.RemoveAll(n.logDir()); err != nil {
		t.Fatal(err)
	}
	next := n.start(Task{})
	next.print(next.stdout, "next\n")
	n.until("the log of the next container", func() bool { return strings.HasSuffix(next.text(0), "stdout F next\n") })
}

func TestALogWithoutOutputIsCompleteWhenItsContainerHasEnded(t *testing.T) {
	t.Parallel()
	n := newTestNode(t)
	n.write()
	c := n.start(Task{})
	n.until("the log exists", func() bool { _, err := os.Stat(c.path(0)); return err == nil })
	c.exit()
	for range 2 {
		if err := n.pipes.End(c.task.ID); err != nil {
			t.Fatal(err)
		}
		c.awaitEnd()
	}
}
