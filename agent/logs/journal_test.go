package logs

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// A testJournal receives entries in place of systemd's journal.
type testJournal struct {
	testing.TB
	conn *net.UnixConn
}

func (n *testNode) listen() *testJournal {
	n.Helper()
	conn, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: n.journalSocket(), Net: "unixgram"})
	if err != nil {
		n.Fatal(err)
	}
	n.Cleanup(func() { conn.Close() })
	return &testJournal{n, conn}
}

// next returns the fields of the next entry.
func (j *testJournal) next() map[string]string {
	j.Helper()
	data := make([]byte, 256<<10)
	j.conn.SetReadDeadline(time.Now().Add(30 * time.Second))
	size, err := j.conn.Read(data)
	if err != nil {
		j.Fatalf("no entry: %v", err)
	}
	fields := map[string]string{}
	for data = data[:size]; len(data) > 0; {
		line, rest, complete := bytes.Cut(data, []byte{'\n'})
		name, value, simple := strings.Cut(string(line), "=")
		if !simple {
			length := binary.LittleEndian.Uint64(rest)
			value, rest, complete = string(rest[8:8+length]), rest[8+length+1:], rest[8+length] == '\n'
		}
		if _, twice := fields[name]; twice || !complete {
			j.Errorf("field %q occurs twice, or has no end", name)
		}
		fields[name], data = value, rest
	}
	return fields
}

func TestTheJournalGetsTheLinesToo(t *testing.T) {
	t.Parallel()
	n := newTestNode(t)
	received := n.listen()
	n.write()
	c := n.start(Task{Journal: map[string]string{"CONTAINER_NAME": "web.1", "NOTE": "two\nlines", "LONG": strings.Repeat("x", 2*maxJournalValue)}})
	c.print(c.stdout, "a=b\n"+strings.Repeat("y", bufferSize)+"z\n")
	for _, want := range []struct{ text, partial string }{{"a=b", ""}, {strings.Repeat("y", bufferSize), "true"}, {"z", ""}} {
		got := received.next()
		if got["MESSAGE"] != want.text || got["CONTAINER_PARTIAL_MESSAGE"] != want.partial || got["PRIORITY"] != priorityInfo {
			t.Errorf("entry %.200v, want %.20q", got, want.text)
		}
		if _, err := time.Parse(time.RFC3339Nano, got["SYSLOG_TIMESTAMP"]); err != nil || got["CONTAINER_NAME"] != "web.1" || got["NOTE"] != "two\nlines" || len(got["LONG"]) != maxJournalValue {
			t.Errorf("entry %.200v, %v; want its time and the fields of the task", got, err)
		}
	}
	c.print(c.stderr, "failed\n")
	if got := received.next(); got["MESSAGE"] != "failed" || got["PRIORITY"] != priorityError {
		t.Errorf("entry %.200v, want an error", got)
	}
	c.exit()
	c.awaitEnd()
	if got := c.text(0); !strings.HasPrefix(got, "stdout F a=b\n") || !strings.HasSuffix(got, "stderr F failed\n") {
		t.Errorf("the log file has %d bytes, want the same lines", len(got))
	}
}

// TestAFullJournalDelaysAContainerForASecond fills the queue of a journal that reads nothing.
func TestAFullJournalDelaysAContainerForASecond(t *testing.T) {
	t.Parallel()
	const lines = 5000
	n := newTestNode(t)
	received := n.listen()
	j := newJournal(n.journalSocket(), nil, n.pipes.cfg.Log)
	defer j.close()
	var text []byte
	for i := range lines {
		text = new(stamper).appendLine(text, Line{Time: int64(i), Text: fmt.Append(nil, i)})
	}
	began := time.Now()
	j.write(text)
	j.write(text) // at once
	if took := time.Since(began); took > 5*journalTimeout || j.missing == 0 {
		t.Fatalf("writing took %v, %d lines are missing; want about %v, and some", took, j.missing, journalTimeout)
	}
	sent := 2*lines - j.missing
	for i := range sent {
		if got := received.next()["MESSAGE"]; got != fmt.Sprint(i) {
			t.Fatalf("line %d is %q", i, got)
		}
	}
	j.retry = time.Time{} // the pause is over
	want := fmt.Sprintf("skep: %d lines are missing here", j.missing)
	j.write(new(stamper).appendLine(nil, Line{Text: []byte("next")}))
	if got := received.next(); !strings.HasPrefix(got["MESSAGE"], want) || got["PRIORITY"] != priorityWarning {
		t.Errorf("entry %v, want %q", got, want)
	}
	if got := received.next()["MESSAGE"]; got != "next" || j.missing != 0 {
		t.Errorf("then %q and %d missing lines, want the next line and none", got, j.missing)
	}
}

// A slowConn needs a while for each entry.
type slowConn struct {
	net.Conn
	deadline time.Time
	entries  int
}

func (c *slowConn) SetWriteDeadline(t time.Time) error { c.deadline = t; return nil }

func (c *slowConn) Write(p []byte) (int, error) {
	time.Sleep(journalTimeout / 2)
	if time.Now().After(c.deadline) {
		return 0, os.ErrDeadlineExceeded
	}
	c.entries++
	return len(p), nil
}

func (c *slowConn) Close() error { return nil }

func TestASlowJournalGetsAllLines(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const lines = 10
		conn := &slowConn{}
		j := newJournal("", nil, slog.New(slog.NewTextHandler(t.Output(), nil)))
		j.conn = conn
		j.write(bytes.Repeat(new(stamper).appendLine(nil, Line{Text: []byte("x")}), lines))
		if conn.entries != lines || j.missing != 0 {
			t.Errorf("the journal has %d lines and %d are missing, want %d and 0", conn.entries, j.missing, lines)
		}
	})
}

// TestAFullJournalDoesNotDelayTheStart starts a writer after the previous one was killed while the journal
// accepted nothing.
func TestAFullJournalDoesNotDelayTheStart(t *testing.T) {
	t.Parallel()
	const tasks = 5
	n := newTestNode(t)
	n.listen()
	full := newJournal(n.journalSocket(), nil, n.pipes.cfg.Log)
	defer full.close()
	for full.missing == 0 {
		full.write(new(stamper).appendLine(nil, Line{Text: []byte("x")}))
	}
	for range tasks {
		c := n.start(Task{Journal: map[string]string{"A": "b"}})
		w, err := openTask(filepath.Join(n.runDir(), c.task.ID.String()), newKeeper(n.writerConfig(), -1))
		if err != nil {
			t.Fatal(err)
		}
		length := int64(copy(w.state.buffer(0, 0), "one\n"))
		w.state.store(header{batch: 1, at: 12345, length: length, input: length, seen: 1})
		w.close()
	}
	began := time.Now()
	n.write()
	if took := time.Since(began); took > (tasks-1)*journalTimeout {
		t.Errorf("the writer was ready after %v, want less than %v", took, (tasks-1)*journalTimeout)
	}
}

func TestWithoutAJournalTheTaskIsRefused(t *testing.T) {
	t.Parallel()
	n := newTestNode(t)
	_, _, err := n.pipes.Create(Task{Name: "web.1.x", Journal: map[string]string{"A": "b"}})
	if !errors.Is(err, ErrNoJournal) || !strings.Contains(err.Error(), "log driver journald: this node has no journal of systemd at "+n.journalSocket()) {
		t.Errorf("Create: %v, want an error that names the journal", err)
	}
}

func TestLabelsBecomeFieldsOfTheJournal(t *testing.T) {
	t.Parallel()
	for label, want := range map[string]string{
		"tier": "TIER", "com.example/Team-1": "COM_EXAMPLE_TEAM_1", "__pid": "PID", "ä": "", "message": "", strings.Repeat("a", 100): strings.Repeat("A", 64),
	} {
		if got := JournalField(label); got != want {
			t.Errorf("label %q becomes %q, want %q", label, got, want)
		}
	}
}
