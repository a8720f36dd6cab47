package logs

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
)

// writeLog writes a file of a log: one line per time, with the text "line TIME".
func (n *testNode) writeLog(path string, times ...int64) {
	n.Helper()
	var text []byte
	for _, at := range times {
		text = (&stamper{}).appendLine(text, Line{Time: at, Text: fmt.Appendf(nil, "line %d", at)})
	}
	if err := os.MkdirAll(n.logDir(), 0o750); err != nil {
		n.Fatal(err)
	}
	if err := os.WriteFile(path, text, 0o600); err != nil {
		n.Fatal(err)
	}
}

func (n *testNode) reader() *Reader {
	return &Reader{LogDir: n.logDir(), RunDir: n.runDir(), RawDir: filepath.Join(n.dir, "tasks")}
}

// read returns the texts of the lines, joined with commas.
func (n *testNode) read(req *localv1.ReadLogsRequest) string {
	n.Helper()
	var out []string
	err := n.reader().Read(n.Context(), req, func(m proto.Message) error {
		for _, l := range m.(*localv1.ReadLogsResponse).GetLines() {
			out = append(out, strings.TrimPrefix(string(l.GetText()), "line "))
		}
		return nil
	})
	if err != nil {
		n.Error(err)
	}
	return strings.Join(out, ",")
}

func TestReaderSelectsAndMergesLines(t *testing.T) {
	t.Parallel()
	n := newTestNode(t)
	a, b := id.New(), id.New()
	first := filepath.Join(n.logDir(), "web.1."+a.String()+".log")
	n.writeLog(first+".1", 10, 20, 30)
	n.writeLog(first, 40, 50)
	n.writeLog(filepath.Join(n.logDir(), "web.2."+b.String()+".log"), 15, 45)
	tasks := []*localv1.LogPosition{{Task: a.Bytes()}, {Task: b.Bytes()}, {Task: id.New().Bytes()}}
	tail := func(n uint64) *uint64 { return &n }
	for _, tt := range []struct {
		name string
		req  *localv1.ReadLogsRequest
		want string
	}{
		{"all", &localv1.ReadLogsRequest{}, "10,15,20,30,40,45,50"},
		{"since", &localv1.ReadLogsRequest{Since: 20}, "20,30,40,45,50"},
		{"until", &localv1.ReadLogsRequest{Until: 40}, "10,15,20,30"},
		{"the last line of each task", &localv1.ReadLogsRequest{Tail: tail(1)}, "45,50"},
		{"more than the newest file has", &localv1.ReadLogsRequest{Tail: tail(3)}, "15,30,40,45,50"},
		{"exactly the newest file", &localv1.ReadLogsRequest{Tail: tail(2)}, "15,40,45,50"},
		{"more than there are", &localv1.ReadLogsRequest{Tail: tail(100)}, "10,15,20,30,40,45,50"},
		{"no line", &localv1.ReadLogsRequest{Tail: tail(0)}, ""},
		{"the last line before a time", &localv1.ReadLogsRequest{Tail: tail(1), Until: 45}, "15,40"},
	} {
		tt.req.Tasks = tasks
		if got := n.read(tt.req); got != tt.want {
			t.Errorf("%s: lines %s, want %s", tt.name, got, tt.want)
		}
	}
	again := &localv1.ReadLogsRequest{Tail: tail(1), Tasks: []*localv1.LogPosition{{Task: a.Bytes(), After: 20}}}
	if got := n.read(again); got != "30,40,50" {
		t.Errorf("lines after a position: %s, want 30,40,50", got)
	}
}

func TestTailCountsALongLineOnce(t *testing.T) {
	t.Parallel()
	n := newTestNode(t)
	task := id.New()
	path := filepath.Join(n.logDir(), "web.1."+task.String()+".log")
	n.writeLog(path, 1)
	var text []byte
	for at, l := range []Line{{Text: []byte("before")}, {Text: []byte("be"), Partial: true}, {Text: []byte("gin"), Partial: true}, {Text: []byte("ning")}} {
		l.Time = int64(at + 1)
		text = (&stamper{}).appendLine(text, l)
	}
	if err := os.WriteFile(path, text, 0o600); err != nil {
		t.Fatal(err)
	}
	one := uint64(1)
	if got := n.read(&localv1.ReadLogsRequest{Tasks: []*localv1.LogPosition{{Task: task.Bytes()}}, Tail: &one}); got != "be,gin,ning" {
		t.Errorf("the last line is %s, want its three parts", got)
	}
}

// TestAFileIsReadWhateverItsModificationTime continues a log in a file that seems to be older than its lines, as after the
// host's clock was set back.
func TestAFileIsReadWhateverItsModificationTime(t *testing.T) {
	t.Parallel()
	n := newTestNode(t)
	task := id.New()
	path := filepath.Join(n.logDir(), "web.1."+task.String()+".log")
	n.writeLog(path+".1", 10, 20, 30)
	n.writeLog(path, 40, 50)
	if err := os.Chtimes(path+".1", time.Time{}, time.Unix(0, 15)); err != nil {
		t.Fatal(err)
	}
	if got := n.read(&localv1.ReadLogsRequest{Tasks: []*localv1.LogPosition{{Task: task.Bytes(), After: 20}}}); got != "30,40,50" {
		t.Errorf("lines %s, want 30,40,50", got)
	}
}

// TestRawLogsAreRead reads the log of a task that an agent of feature level 1 started.
func TestRawLogsAreRead(t *testing.T) {
	t.Parallel()
	n := newTestNode(t)
	task := id.New()
	dir := filepath.Join(n.dir, "tasks", task.String())
	if err := os.MkdirAll(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	for name, text := range map[string]string{"log.1": "a\nb\n", "log": "c\nd\n"} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	if got := n.read(&localv1.ReadLogsRequest{Tasks: []*localv1.LogPosition{{Task: task.Bytes()}}, Since: 7}); got != "a,b,c,d" {
		t.Errorf("lines %s, want a,b,c,d", got)
	}
	if got := n.read(&localv1.ReadLogsRequest{Tasks: []*localv1.LogPosition{{Task: task.Bytes(), After: 1}}}); got != "" {
		t.Errorf("lines %s after an interruption, want none twice", got)
	}
}

// TestFollowSeesEveryLineOverRotationsAndNewTasks follows a service while its tasks write much more
// than their logs hold.
func TestFollowSeesEveryLineOverRotationsAndNewTasks(t *testing.T) {
	t.Parallel()
	n := newTestNode(t)
	n.write()
	first := n.start(Task{MaxSize: 1 << 20, MaxFiles: 5})
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	seen := make(chan string, 1)
	var reading sync.WaitGroup
	defer reading.Wait()
	reading.Go(func() {
		req := &localv1.ReadLogsRequest{Tasks: []*localv1.LogPosition{{Task: first.task.ID.Bytes()}}, Services: []string{"web"}, Follow: true}
		err := n.reader().Read(ctx, req, func(m proto.Message) error {
			for _, l := range m.(*localv1.ReadLogsResponse).GetLines() {
				select {
				case seen <- string(l.GetText()):
				case <-ctx.Done():
				}
			}
			return nil
		})
		if err != nil && ctx.Err() == nil {
			t.Error(err)
		}
	})
	for round, c := range []*testContainer{first, n.start(Task{MaxSize: 1 << 20, MaxFiles: 5})} {
		for i := range 20_000 {
			text := fmt.Sprintf("%d %d %s", round, i, strings.Repeat("-", 100))
			c.print(c.stdout, text+"\n")
			if i%1000 != 999 {
				continue
			}
			for j := i - 999; j <= i; j++ {
				if got, want := <-seen, fmt.Sprintf("%d %d -", round, j); !strings.HasPrefix(got, want) {
					t.Fatalf("got line %q, want %q", got, want)
				}
			}
		}
	}
	stop()
}

func TestFollowEndsWithTheLastTask(t *testing.T) {
	t.Parallel()
	n := newTestNode(t)
	n.write()
	c := n.start(Task{})
	c.print(c.stdout, "line 1\n")
	done := make(chan string)
	go func() {
		done <- n.read(&localv1.ReadLogsRequest{Tasks: []*localv1.LogPosition{{Task: c.task.ID.Bytes()}}, Follow: true})
	}()
	c.print(c.stdout, "line 2\n")
	c.exit()
	if got := <-done; got != "1,2" {
		t.Errorf("lines %s, want 1,2", got)
	}
}

// TestRemovedPartOfALineIsNotRead reads a log while the writer fails: it writes a part of a line, removes
// it, and writes another line later.
func TestRemovedPartOfALineIsNotRead(t *testing.T) {
	t.Parallel()
	n := newTestNode(t)
	c := &cursor{task: id.New(), progress: new(atomic.Uint64), path: filepath.Join(n.logDir(), "log")}
	defer c.close()
	expect := func(want string) {
		t.Helper()
		var got []string
		for l, err := c.Next(); l != nil || err != nil; l, err = c.Next() {
			if err != nil {
				t.Fatal(err)
			}
			got = append(got, string(l.GetText()))
		}
		if strings.Join(got, ",") != want {
			t.Errorf("got lines %q, want %q", got, want)
		}
	}
	n.writeLog(c.path, 10, 20, 30)
	size := int64(2 * (prefixLen + len("line 10\n")))
	if err := os.Truncate(c.path, size+20); err != nil {
		t.Fatal(err)
	}
	expect("line 10,line 20")
	if err := os.Truncate(c.path, size); err != nil {
		t.Fatal(err)
	}
	expect("")
	n.writeLog(c.path, 10, 20, 40)
	expect("line 40")
}
