package server

import (
	"cmp"
	"context"
	"errors"
	"io"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skep-project/skep/cli/ui/view"
	"github.com/skep-project/skep/internal/wait"
)

const (
	// patchPause is the shortest time between two patches.
	patchPause = 250 * time.Millisecond
	// quietTime is the longest silence of a stream. The event "alive" then shows to both ends that the other is still there.
	// The script gives a stream up after three times as long.
	quietTime = 5 * time.Second
	// detailsTime limits the calls of a route for an open tab.
	detailsTime = 20 * time.Second
)

// live sends the changes of a page as server-sent events: "patch" has an element that replaces the one with its id,
// "title" the title, and "lines" more log lines. "reload" asks for the whole page.
func (s *Server) live(w http.ResponseWriter, r *http.Request, req view.Request, rt route) {
	var running sync.WaitGroup
	defer running.Wait()
	ctx, stop := context.WithCancel(r.Context())
	defer stop()
	out := newEventStream(w)
	var reader *pageReader
	if id := req.Query.Get(readerParameter); id != "" && rt.scope != nil {
		if reader = s.readers.take(id); reader == nil {
			_ = out.send("reload", "") // the stream ends in any case
			return
		}
		running.Go(func() {
			defer s.readers.put(id, reader)
			s.followOutput(ctx, reader, rt.scope(req).Query, req, out)
		})
	}
	var details atomic.Pointer[view.Details]
	first, complete := s.quickDetails(ctx, rt, req) // as the page has asked, so that the first patch removes nothing
	details.Store(&first)
	if rt.details != nil {
		running.Go(func() { s.keepDetails(ctx, rt, req, &details, complete) })
	}
	_ = s.patch(ctx, rt, req, &details, reader, out) // the script connects again
}

// keepDetails repeats the calls of a route. If the last answers are not complete, it begins at once.
func (s *Server) keepDetails(ctx context.Context, rt route, req view.Request, latest *atomic.Pointer[view.Details], complete bool) {
	for ; !complete || s.awaitOutdated(ctx, rt, req); complete = true {
		var err error
		if req.Swarm, err = s.Watcher.Next(ctx, nil); err != nil {
			return
		}
		req.Details = *latest.Load()
		limited, stop := context.WithTimeout(ctx, detailsTime)
		latest.Store(new(s.details(limited, rt, req)))
		stop()
	}
}

// awaitOutdated waits until the details that were read for req must be read again. It returns false if ctx ends.
func (s *Server) awaitOutdated(ctx context.Context, rt route, req view.Request) bool {
	if rt.version == nil {
		return wait.Sleep(ctx, rt.interval)
	}
	limited, stop := context.WithTimeout(ctx, rt.interval)
	defer stop()
	for read := rt.version(req); ; {
		var err error
		if req.Swarm, err = s.Watcher.Next(limited, req.Swarm); err != nil || rt.version(req) != read {
			return ctx.Err() == nil
		}
	}
}

// patch sends what differs from the last rendering each time that the swarm changes. reader is nil for a page without log lines.
func (s *Server) patch(ctx context.Context, rt route, req view.Request, details *atomic.Pointer[view.Details], reader *pageReader, out *eventStream) error {
	var last *view.Document
	for {
		if req.Details = *details.Load(); reader != nil {
			req.Output = reader.counts()
		}
		p := rt.page(req)
		doc, err := p.Render()
		if err != nil {
			return err
		}
		elements, ok := doc.Patch(last)
		if !ok || !fits(p, req.Query) {
			return out.send("reload", "")
		}
		if last == nil || last.Title != doc.Title {
			err = out.send("title", doc.Title)
		}
		// Each element is an event, because a parser of HTML drops a row that follows an element of another kind.
		if err = errors.Join(err, out.send("patch", elements...), out.keepAlive()); err != nil || !wait.Sleep(ctx, patchPause) {
			return err
		}
		if req.Swarm, err = s.Watcher.Next(ctx, req.Swarm); err != nil {
			return err
		}
		last = doc
	}
}

// fits reports whether the patches of a page fit into the page that has opened a stream with a query.
func fits(p *view.Page, query url.Values) bool {
	layout := cmp.Or(query.Get(layoutParameter), p.Layout())
	return layout == p.Layout() && query.Has(missingParameter) == (p.Status == http.StatusNotFound)
}

// An eventStream writes server-sent events. It is safe for concurrent use.
type eventStream struct {
	mu   sync.Mutex // guards the fields below, also while it writes: events must not mix
	w    http.ResponseWriter
	last time.Time
}

func newEventStream(w http.ResponseWriter) *eventStream {
	w.Header().Set("Content-Type", "text/event-stream")
	return &eventStream{w: w}
}

// lineBreaks continues the field "data" after each line break, so that no text can begin another field.
var lineBreaks = strings.NewReplacer("\n", "\ndata: ", "\r", "\ndata: ")

// send sends an event for each of the data.
func (e *eventStream) send(event string, data ...string) error {
	if len(data) == 0 {
		return nil
	}
	var b strings.Builder
	for _, text := range data {
		b.WriteString("event: " + event + "\ndata: " + lineBreaks.Replace(text) + "\n\n")
	}
	return e.write(b.String(), 0)
}

// keepAlive sends the event "alive" if the stream has been silent for quietTime.
func (e *eventStream) keepAlive() error { return e.write("event: alive\ndata: \n\n", quietTime) }

// write sends a text, unless the last one is younger than silence.
func (e *eventStream) write(text string, silence time.Duration) error {
	e.mu.Lock()
	defer e.mu.Unlock()
	if time.Since(e.last) < silence {
		return nil
	}
	e.last = time.Now()
	if _, err := io.WriteString(e.w, text); err != nil {
		return err
	}
	return http.NewResponseController(e.w).Flush()
}
