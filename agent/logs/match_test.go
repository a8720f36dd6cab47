package logs

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
)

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
