package logs

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"unicode/utf8"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
)

var readableLines = map[string]string{
	"plain\r":                         "plain",
	"\x1b[1;31merror\x1b[0m: no disk": "error: no disk",
	"bad \xff byte":                   "bad \uFFFD byte",
	`{"status":504,"msg":"too\nslow","path":"/a","why":"no route","empty":""}`: `too\nslow empty="" path=/a status=504 why="no route"`,
	`{"message":"started","at":{"port":80}}`:                                   `started at={"port":80}`,
	`{"level":"info"}`:                                                         `{"level":"info"}`,
	`{"msg":"cut off`:                                                          `{"msg":"cut off`,
}

func TestReadableRemovesColoursAndPutsTheMessageFirst(t *testing.T) {
	for line, want := range readableLines {
		if got := Readable([]byte(line)); got != want {
			t.Errorf("Readable(%q) = %q, want %q", line, got, want)
		}
	}
}

func TestAMatchFindsTheTextAsWrittenAndAsShown(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		text, line string
		want       bool
	}{
		{"", "any", true},
		{"TimeOut", "a TIMEOUT", true},
		{"ärger", "ÄRGER", true},
		{"a.b", "axb", false},
		{"error: no", "\x1b[31merror\x1b[0m: no disk", true},
		{"status=504", `{"msg":"slow","status":504}`, true},
		{`"status":504`, `{"msg":"slow","status":504}`, true},
		{"jürgen/a", `{"msg":"in","user":"J\u00fcrgen\/a"}`, true},
		{"0\uFFFD0", "0\xe5\xe50", true},
		{"status=500", `{"msg":"slow","status":504}`, false},
	} {
		if got := NewMatch(c.text).Selects([]byte(c.line)); got != c.want {
			t.Errorf("%q in %q: got %v, want %v", c.text, c.line, got, c.want)
		}
	}
}

func TestTheTailOfASearchCountsMatchesInAllFiles(t *testing.T) {
	t.Parallel()
	n := newTestNode(t)
	task := id.New()
	path := filepath.Join(n.logDir(), "web.1."+task.String()+".log")
	n.writeLog(path+".1", 17, 20, 27, 30)
	n.writeLog(path, 47, 50, 60, 61)
	for _, c := range []struct {
		req  *localv1.ReadLogsRequest
		want string
	}{
		{&localv1.ReadLogsRequest{Match: "7"}, "17,27,47"},
		{&localv1.ReadLogsRequest{Match: "7", Tail: new(uint64(2))}, "27,47"},
		{&localv1.ReadLogsRequest{Match: "7", Tail: new(uint64(9)), Since: 20}, "27,47"},
		{&localv1.ReadLogsRequest{Match: "7", Tail: new(uint64(1)), Until: 40}, "27"},
		{&localv1.ReadLogsRequest{Match: "7", Tail: new(uint64(0))}, ""},
		{&localv1.ReadLogsRequest{Match: "9", Tail: new(uint64(5))}, ""},
	} {
		c.req.Tasks = []*localv1.LogPosition{{Task: task.Bytes()}}
		if got := n.read(c.req); got != c.want {
			t.Errorf("%v: got %q, want %q", c.req, got, c.want)
		}
	}
}

func TestASearchWithoutAResultEndsWithItsCaller(t *testing.T) {
	t.Parallel()
	n := newTestNode(t)
	task := id.New()
	n.writeLog(filepath.Join(n.logDir(), "web.1."+task.String()+".log"), 10, 20)
	gone, stop := context.WithCancel(t.Context())
	stop()
	req := &localv1.ReadLogsRequest{Match: "absent", Tasks: []*localv1.LogPosition{{Task: task.Bytes()}}}
	if err := n.reader().Read(gone, req, func(proto.Message) error { return os.ErrClosed }); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v, want the error of the context", err)
	}
}

func FuzzReadable(f *testing.F) {
	for line := range readableLines {
		f.Add([]byte(line))
	}
	f.Fuzz(func(t *testing.T, line []byte) {
		text := Readable(line)
		if !utf8.ValidString(text) {
			t.Errorf("Readable(%q) = %q, which is no UTF-8", line, text)
		}
		if !NewMatch(strings.ToLower(text)).Selects(line) {
			t.Errorf("a search for %q does not find the line %q", text, line)
		}
	})
}
