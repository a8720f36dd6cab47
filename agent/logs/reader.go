package logs

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/logline"
	"github.com/skep-project/skep/internal/wait"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
)

const (
	// followInterval is the time between two looks at the logs that are followed.
	followInterval = 100 * time.Millisecond
	// maxResponse is the size of the text after which a response is sent.
	maxResponse = 32 << 10
)

// A Reader reads the logs of this node.
type Reader struct {
	// LogDir is the directory of the logs, and RunDir that of the pipes.
	LogDir, RunDir string
	// RawDir has a directory for each task, with the raw log "log" of a task that an agent of
	// feature level 1 started.
	RawDir string

	hangTime time.Duration // 0: the constant
	// abandoned counts the requests that wait for the disk although Read has returned.
	abandoned atomic.Int32
}

// A reading is the answer to one request.
type reading struct {
	*Reader
	progress *atomic.Uint64 // grows while the disk answers
	req      *localv1.ReadLogsRequest
	send     func(proto.Message) error
	cursors  map[id.ID]*cursor
	response *localv1.ReadLogsResponse
	size     int // of the text in response
}

// read is Read without a limit for the wait on the disk.
func (r *Reader) read(ctx context.Context, req *localv1.ReadLogsRequest, send func(proto.Message) error, progress *atomic.Uint64) error {
	rea := &reading{Reader: r, progress: progress, req: req, send: send, cursors: map[id.ID]*cursor{}, response: &localv1.ReadLogsResponse{}}
	defer rea.close()
	for _, p := range req.GetTasks() {
		task, err := id.FromBytes(p.GetTask())
		if err != nil {
			return err
		}
		rea.cursors[task] = &cursor{task: task, progress: progress, after: p.GetAfter(), since: max(req.GetSince(), p.GetAfter()+1), until: req.GetUntil()}
	}
	for first := true; ; first = false {
		progress.Add(1)
		if err := rea.findLogs(ctx, first); err != nil {
			return err
		}
		if err := rea.sendNew(ctx, first); err != nil {
			return err
		}
		if !req.GetFollow() || !rea.canGrow() || !wait.Sleep(ctx, followInterval) {
			return nil
		}
	}
}

func (r *reading) close() {
	for _, c := range r.cursors {
		c.close()
	}
}

// canGrow reports whether there can be more lines later.
func (r *reading) canGrow() bool {
	if until := r.req.GetUntil(); until != 0 && time.Now().UnixNano() > until+int64(time.Second) {
		return false
	}
	if len(r.req.GetServices()) > 0 {
		return true
	}
	for _, c := range r.cursors {
		if !c.done {
			return true
		}
	}
	return false
}

// findLogs looks for the logs of the requested tasks, and for new tasks.
func (r *reading) findLogs(ctx context.Context, first bool) error {
	files, err := os.ReadDir(r.LogDir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	for _, f := range files {
		service, task := parseFileName(f.Name())
		if task.IsZero() {
			continue
		}
		c := r.cursors[task]
		if c == nil && slices.Contains(r.req.GetServices(), service) {
			c = &cursor{task: task, progress: r.progress, since: r.req.GetSince(), until: r.req.GetUntil()}
			r.cursors[task] = c
		} else if c == nil || c.path != "" {
			continue
		}
		c.path = filepath.Join(r.LogDir, f.Name())
		if first && c.after == 0 && r.req.Tail != nil && r.isRequested(task) {
			if err := r.seekTail(ctx, c); err != nil {
				return err
			}
		}
	}
	return r.findRawLogs(first)
}

// seekTail skips all but the requested number of lines, or of matches.
func (r *reading) seekTail(ctx context.Context, c *cursor) error {
	if r.req.GetMatch() == "" {
		return c.seekTail(r.req.GetTail())
	}
	return c.seekMatches(ctx, logline.NewMatch(r.req.GetMatch()), r.req.GetTail())
}

// source returns the requested lines of a log.
func (r *reading) source(ctx context.Context, c *cursor) logline.Source {
	if r.req.GetMatch() == "" {
		return c
	}
	return matches{ctx, c, logline.NewMatch(r.req.GetMatch())}
}

// isRequested reports whether the request names the task itself.
func (r *reading) isRequested(task id.ID) bool {
	return slices.ContainsFunc(r.req.GetTasks(), func(p *localv1.LogPosition) bool { return string(p.GetTask()) == string(task[:]) })
}

// findRawLogs looks for the logs of tasks that an agent of feature level 1 started.
func (r *reading) findRawLogs(first bool) error {
	for _, c := range r.cursors {
		raw := filepath.Join(r.RawDir, c.task.String(), "log")
		if _, err := os.Stat(raw); c.path != "" || err != nil {
			continue
		}
		c.path, c.raw = raw, true
		var err error
		switch {
		case c.after != 0: // its lines have no positions
			err = c.seekTail(0)
		case first && r.req.Tail != nil:
			err = c.seekTail(r.req.GetTail())
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// parseFileName returns the service and the task of a log. The task is zero if the file is not the
// newest one of a log.
func parseFileName(name string) (service string, task id.ID) {
	name, isLog := strings.CutSuffix(name, ".log")
	dot := strings.LastIndexByte(name, '.')
	if !isLog || dot < 0 {
		return "", id.ID{}
	}
	task, _ = id.Parse(name[dot+1:]) // zero if it is another file
	service = name[:dot]
	return service[:max(0, strings.LastIndexByte(service, '.'))], task
}

// sendNew sends all lines that exist now.
func (r *reading) sendNew(ctx context.Context, first bool) error {
	var sources []logline.Source
	var complete []*cursor
	for _, c := range r.cursors {
		if c.done || c.path == "" {
			continue
		}
		sources = append(sources, r.source(ctx, c))
		if r.isComplete(c) { // before its last lines are read
			complete = append(complete, c)
		}
	}
	defer func() {
		for _, c := range complete {
			c.done = true
			c.close()
		}
	}()
	err := logline.Merge(sources, func(l *localv1.LogLine) error {
		r.response.Lines = append(r.response.Lines, l)
		if r.size += len(l.GetText()) + prefixLen; r.size < maxResponse {
			return nil
		}
		return errors.Join(r.flush(), ctx.Err())
	})
	if err != nil {
		return err
	}
	if r.response.Current = first; first || len(r.response.GetLines()) > 0 {
		return r.flush()
	}
	return nil
}

// isComplete reports whether the writer has written all output of a task. It then removes the
// task's pipes.
func (r *reading) isComplete(c *cursor) bool {
	_, err := os.Stat(filepath.Join(r.RunDir, c.task.String()))
	return !c.raw && errors.Is(err, fs.ErrNotExist)
}

func (r *reading) flush() error {
	err := r.send(r.response)
	r.response, r.size = &localv1.ReadLogsResponse{}, 0
	return err
}
