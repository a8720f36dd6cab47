package server

import (
	"context"
	"crypto/rand"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/skep-project/skep/cli/ui/logs"
	"github.com/skep-project/skep/cli/ui/state"
	"github.com/skep-project/skep/cli/ui/view"
	"github.com/skep-project/skep/internal/wait"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// readOutput reads the log lines of a page. Its stream continues with the reader that has the id, which is empty if the
// page has no lines.
func (s *Server) readOutput(ctx context.Context, rt route, req view.Request) (out view.Output, readerID string) {
	if rt.scope == nil {
		return out, ""
	}
	scope, since := rt.scope(req), int64(0)
	if scope.Age > 0 {
		since = req.Swarm.Now - int64(scope.Age)
	}
	if out.Query, out.From, out.To = scope.Query, since, req.Swarm.Now; len(scope.Refs) == 0 {
		return out, ""
	}
	ctx, stop := context.WithTimeout(ctx, rt.patience)
	defer stop()
	reader := logs.NewReader(scope.Refs, scope.Query, since, scope.Tail)
	err := s.Watcher.Call(ctx, func(ctx context.Context, api controlv1.ControlClient) (err error) {
		out.Warnings, err = reader.Read(ctx, api, out.Add)
		return err
	})
	if ctx.Err() != nil {
		out.Warnings = append(out.Warnings, "some nodes are slow, and their lines follow")
	} else if err != nil {
		out.Warnings = append(out.Warnings, err.Error())
	}
	out.Fit()
	readerID = rand.Text()
	s.readers.put(readerID, &pageReader{Reader: reader, output: withoutLines(out)})
	return out, readerID
}

// A pageReader reads the log lines of one page, and counts them for the head of that page.
type pageReader struct {
	*logs.Reader

	mu     sync.Mutex // guards output
	output view.Output
}

func (r *pageReader) count(lines []logs.Line) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.output.Add(lines)
	r.output.Lines = nil
}

// counts returns what has been read so far, without the lines.
func (r *pageReader) counts() view.Output {
	r.mu.Lock()
	defer r.mu.Unlock()
	return withoutLines(r.output)
}

// withoutLines returns a copy of the counts in out.
func withoutLines(out view.Output) view.Output {
	out.Lines, out.ByService = nil, maps.Clone(out.ByService)
	return out
}

// followPause is the pause after a stream of log lines has ended.
const followPause = 2 * time.Second

// followOutput sends new lines until ctx ends, from whichever manager answers.
func (s *Server) followOutput(ctx context.Context, reader *pageReader, q logs.Query, req view.Request, out *eventStream) {
	send := func(lines []logs.Line) error {
		reader.count(lines)
		if lines = state.Where(lines, q.Matches); len(lines) == 0 {
			return nil
		}
		html, err := view.LogLines(req, lines, q)
		if err != nil {
			return err
		}
		return out.send("lines", html)
	}
	for ok := true; ok; ok = wait.Sleep(ctx, followPause) {
		_ = s.Watcher.Call(ctx, func(ctx context.Context, api controlv1.ControlClient) error { return reader.Follow(ctx, api, send) }) // it is repeated
	}
}

const (
	// maxReaders limits the readers that wait for their streams. Beyond it, the oldest is dropped.
	maxReaders = 32
	// readerLife is how long a reader waits, for example while its tab is hidden. A later stream reloads the page, and
	// does not send all lines since.
	readerLife = 10 * time.Minute
)

// readers keeps the readers of log lines between a page and its stream, so that no line is lost or shown twice.
type readers struct {
	mu      sync.Mutex // guards waiting
	waiting map[string]waitingReader
}

type waitingReader struct {
	reader *pageReader
	since  time.Time
}

func (r *readers) put(id string, reader *pageReader) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.waiting == nil {
		r.waiting = map[string]waitingReader{}
	}
	if len(r.waiting) == maxReaders {
		delete(r.waiting, slices.MinFunc(slices.Collect(maps.Keys(r.waiting)), func(a, b string) int { return r.waiting[a].since.Compare(r.waiting[b].since) }))
	}
	r.waiting[id] = waitingReader{reader, time.Now()}
}

// take returns a reader to its only user, or nil.
func (r *readers) take(id string) *pageReader {
	r.mu.Lock()
	defer r.mu.Unlock()
	w := r.waiting[id]
	delete(r.waiting, id)
	if time.Since(w.since) > readerLife {
		return nil
	}
	return w.reader
}
