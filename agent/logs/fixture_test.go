package logs

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/internal/id"
)

// writerVariable makes this test binary a log writer. Its value is the directory of the test.
const writerVariable = "SKEP_TEST_LOG_WRITER"

func TestMain(m *testing.M) {
	if dir := os.Getenv(writerVariable); dir != "" {
		err := RunWriter(context.Background(), WriterConfig{RunDir: filepath.Join(dir, "run"), LogDir: filepath.Join(dir, "logs"), JournalSocket: filepath.Join(dir, "journal"), quietTime: time.Millisecond, Log: slog.New(slog.NewTextHandler(os.Stderr, nil))},
			nil, func() { fmt.Println("ready") })
		fmt.Println(err)
		os.Exit(1)
	}
	os.Exit(m.Run())
}

// A testNode has pipes, and a log writer in this process if the test starts one.
type testNode struct {
	testing.TB
	dir         string
	pipes       *Pipes
	reload      chan os.Signal
	quiet       time.Duration // for the log writer; 0: the default
	hang, check time.Duration // likewise
	log         messages      // of the log writer in this process
	pid         int           // of the log writer that writeInProcess has started
}

// messages collects the output of a logger.
type messages struct {
	mu   sync.Mutex // guards text
	text strings.Builder
}

func (m *messages) Write(b []byte) (int, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.text.Write(b)
}

func (m *messages) String() string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.text.String()
}

func newTestNode(t testing.TB) *testNode {
	t.Helper()
	n := &testNode{TB: t, dir: t.TempDir(), reload: make(chan os.Signal, 1)}
	n.pipes = NewPipes(PipesConfig{RunDir: n.runDir(), LogDir: n.logDir(), JournalSocket: n.journalSocket(), Log: slog.New(slog.NewTextHandler(t.Output(), nil)), Reload: func() error {
		select {
		case n.reload <- os.Interrupt:
		default:
		}
		return nil
	}})
	t.Cleanup(n.pipes.close)
	if err := os.MkdirAll(n.runDir(), 0o700); err != nil {
		t.Fatal(err)
	}
	return n
}

func (n *testNode) runDir() string { return filepath.Join(n.dir, "run") }
func (n *testNode) logDir() string { return filepath.Join(n.dir, "logs") }

// journalSocket is where a test can listen in place of systemd's journal.
func (n *testNode) journalSocket() string { return filepath.Join(n.dir, "journal") }

func (n *testNode) writerConfig() WriterConfig {
	return WriterConfig{RunDir: n.runDir(), LogDir: n.logDir(), JournalSocket: n.journalSocket(), quietTime: n.quiet, hangTime: n.hang, checkInterval: n.check, Log: slog.New(slog.NewTextHandler(io.MultiWriter(n.Output(), &n.log), nil))}
}

// write runs a log writer until the test ends or stop is called.
func (n *testNode) write() (stop func()) {
	n.Helper()
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	ready, ended := make(chan struct{}), make(chan struct{})
	running.Go(func() {
		defer close(ended)
		if err := RunWriter(ctx, n.writerConfig(), n.reload, func() { close(ready) }); err != nil {
			n.Error(err)
		}
	})
	select {
	case <-ready:
	case <-ended:
		n.FailNow()
	}
	stop = func() { cancel(); running.Wait() }
	n.Cleanup(stop)
	return stop
}

// writeInProcess starts a log writer that can be killed, and returns when it reads the pipes.
func (n *testNode) writeInProcess() (kill func()) {
	n.Helper()
	self, err := os.Executable()
	if err != nil {
		n.Fatal(err)
	}
	w := exec.Command(self)
	w.Env = append(os.Environ(), writerVariable+"="+n.dir)
	w.Stderr = os.Stderr
	out, err := w.StdoutPipe()
	if err != nil {
		n.Fatal(err)
	}
	if err := w.Start(); err != nil {
		n.Fatal(err)
	}
	if _, err := out.Read(make([]byte, 16)); err != nil {
		n.Fatalf("the log writer ended: %v", err)
	}
	n.pid = w.Process.Pid
	return func() { w.Process.Kill(); w.Wait() }
}

// A testContainer has the ends of the pipes that a shim holds.
type testContainer struct {
	n              *testNode
	task           Task
	stdout, stderr *os.File
	others         []*os.File
}

// start creates the pipes of a container, and opens them as a shim does.
func (n *testNode) start(task Task) *testContainer {
	n.Helper()
	if task.ID.IsZero() {
		task.ID = id.New()
	}
	if task.Name == "" {
		task.Name = "web.1." + task.ID.String()
	}
	stdout, stderr, err := n.pipes.Create(task)
	if err != nil {
		n.Fatal(err)
	}
	c := &testContainer{n: n, task: task}
	for path, f := range map[string]**os.File{stdout: &c.stdout, stderr: &c.stderr} {
		if *f, err = os.OpenFile(path, os.O_WRONLY, 0); err != nil {
			n.Fatal(err)
		}
		reader, err := os.OpenFile(path, os.O_RDONLY, 0)
		if err != nil {
			n.Fatal(err)
		}
		c.others = append(c.others, reader)
	}
	n.Cleanup(c.exit)
	return c
}

// exit closes the pipes, as a shim does when its container has ended.
func (c *testContainer) exit() {
	c.stdout.Close()
	c.stderr.Close()
	for _, f := range c.others {
		f.Close()
	}
}

func (c *testContainer) print(f *os.File, text string) {
	c.n.Helper()
	if _, err := f.WriteString(text); err != nil {
		c.n.Fatal(err)
	}
}

// path returns a file of the log: 0 is the newest.
func (c *testContainer) path(n int) string {
	return rotated(filepath.Join(c.n.logDir(), fileName(c.task.Name)), n)
}

// text returns the lines of the log without their times.
func (c *testContainer) text(n int) string {
	data, _ := os.ReadFile(c.path(n)) // a missing file has no text
	var out strings.Builder
	for line := range strings.Lines(string(data)) {
		_, rest, _ := strings.Cut(line, " ")
		out.WriteString(rest)
	}
	return out.String()
}

// awaitEnd waits until the log of an ended container is complete.
func (c *testContainer) awaitEnd() {
	c.n.Helper()
	c.n.until("the log is complete", func() bool {
		_, err := os.Stat(filepath.Join(c.n.runDir(), c.task.ID.String()))
		return os.IsNotExist(err)
	})
}

// until waits until a condition is true.
func (n *testNode) until(what string, is func() bool) {
	n.Helper()
	for deadline := time.Now().Add(30 * time.Second); !is(); time.Sleep(time.Millisecond) {
		if time.Now().After(deadline) {
			n.Fatalf("not within 30 s: %s", what)
		}
	}
}

// buffered returns the memory in bytes that the log writer uses to buffer the output of the container. It is -1 before
// the log writer has found the container.
func (c *testContainer) buffered() int64 {
	c.n.Helper()
	var info unix.Stat_t
	if err := unix.Stat(filepath.Join(c.n.runDir(), c.task.ID.String(), "state"), &info); err != nil || info.Blocks == 0 {
		return -1
	}
	return info.Blocks*512 - firstPart
}
