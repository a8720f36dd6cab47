// Package server answers the requests of the web page: it serves the views, their streams of updates, and the actions.
//
// It owns the routes and the calls that only one page needs. It leaves the state to package state and HTML to package
// view. It does not check who calls: the caller puts an access.Gate in front of it.
//
// Invariant: only POST changes the swarm.
package server

import (
	"compress/gzip"
	"context"
	"io"
	"net/http"
	"net/url"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/skep-project/skep/cli/ui/state"
	"github.com/skep-project/skep/cli/ui/view"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// Config is what a Server needs.
type Config struct {
	// Watcher has the state. The caller runs it.
	Watcher *state.Watcher
	// Control makes the changes.
	Control controlv1.ControlClient
	Viewer  view.Viewer
}

// A Server is the handler of the web page.
type Server struct {
	Config
	mux     *http.ServeMux
	readers readers
}

// A route is a view with the calls that it needs.
type route struct {
	page func(view.Request) *view.Page
	// details can be nil. An open tab calls it again after each interval.
	details  func(context.Context, controlv1.ControlClient, view.Request) view.Details
	interval time.Duration
	// version can be nil. An open tab also calls details when the result of version changes.
	version func(view.Request) string
	// scope is nil if the view has no log lines. patience is how long its page waits for them.
	scope    func(view.Request) view.LogScope
	patience time.Duration
}

// detailsPatience is how long a page waits for calls that ask nodes. Its stream brings later answers.
const detailsPatience = 700 * time.Millisecond

var routes = map[string]route{
	"/{$}":                   {page: view.Overview},
	"/services":              {page: view.Services},
	"/services/{ref}":        {page: view.Service, details: serviceDetails, interval: 5 * time.Second, scope: view.ServiceScope, patience: detailsPatience},
	"/stacks/{ref}":          {page: view.Stack, details: stackDetails, interval: time.Minute, version: historyVersion},
	"/stacks/{ref}/{number}": {page: view.Deployment, details: deploymentDetails, interval: 5 * time.Second},
	"/nodes":                 {page: view.Nodes, details: nodesDetails, interval: 10 * time.Second},
	"/nodes/{ref}":           {page: view.Node, details: nodeDetails, interval: 5 * time.Second},
	"/network":               {page: view.Network, details: networkDetails, interval: 30 * time.Second},
	"/teams":                 {page: view.Teams, details: teamDetails, interval: 5 * time.Second},
	"/security":              {page: view.Security, details: securityDetails, interval: 10 * time.Second},
	"/logs":                  {page: view.Logs, scope: view.LogsScope, patience: 20 * time.Second},
	"/events":                {page: view.Events},
	"/find":                  {page: view.Find},
}

// New returns a server.
func New(cfg Config) *Server {
	s := &Server{Config: cfg, mux: http.NewServeMux()}
	for path, rt := range routes {
		s.handle("GET "+path, func(w http.ResponseWriter, r *http.Request, req view.Request) { s.page(w, r, req, rt) })
		s.handle("GET "+livePrefix+path, func(w http.ResponseWriter, r *http.Request, req view.Request) { s.live(w, r, req, rt) })
	}
	for path, find := range targets {
		s.handle("GET "+path, s.action(find, s.offer))
		s.handle("POST "+path, s.action(find, s.change))
	}
	s.mux.Handle("GET /static/{file}", http.StripPrefix("/static", http.HandlerFunc(serveStatic)))
	s.handle("GET /", func(w http.ResponseWriter, r *http.Request, req view.Request) {
		write(w, r, view.NotFound(req, "such page"))
	})
	return s
}

// staticTypes replaces package mime, which on Windows returns what any installer has written into the registry.
var staticTypes = map[string]string{".css": "text/css; charset=utf-8", ".js": "text/javascript; charset=utf-8", ".svg": "image/svg+xml"}

func serveStatic(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Content-Type", staticTypes[filepath.Ext(r.URL.Path)])
	http.FileServerFS(view.Static()).ServeHTTP(w, r)
}

// ServeHTTP implements [http.Handler].
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) { s.mux.ServeHTTP(w, r) }

// A handler answers a request for which the state is known.
type handler func(http.ResponseWriter, *http.Request, view.Request)

// handle registers a handler. Each of its requests is a viewer of the watcher.
func (s *Server) handle(pattern string, h handler) {
	s.mux.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) {
		defer s.Watcher.View()()
		if swarm, err := s.Watcher.Next(r.Context(), nil); err == nil { // else the browser has left
			h(w, r, view.Request{Swarm: swarm, Viewer: s.Viewer, Ref: r.PathValue("ref"), Number: numberIn(r), Query: r.URL.Query()})
		}
	})
}

// numberIn returns the number in the path of a request, or 0 if there is none.
func numberIn(r *http.Request) uint64 {
	if n, err := strconv.ParseUint(r.PathValue("number"), 10, 64); err == nil {
		return n
	}
	return 0
}

func (s *Server) page(w http.ResponseWriter, r *http.Request, req view.Request, rt route) {
	var details view.Details
	var asking sync.WaitGroup
	asking.Go(func() { details, _ = s.quickDetails(r.Context(), rt, req) })
	output, readerID := s.readOutput(r.Context(), rt, req)
	asking.Wait()
	req.Details, req.Output = details, output
	p := rt.page(req)
	p.Live = liveURL(r.URL, p, readerID)
	write(w, r, p)
}

// quickDetails returns the answers that come within detailsPatience, and whether these are all.
func (s *Server) quickDetails(ctx context.Context, rt route, req view.Request) (d view.Details, complete bool) {
	ctx, stop := context.WithTimeout(ctx, detailsPatience)
	defer stop()
	if d = s.details(ctx, rt, req); ctx.Err() != nil {
		d.Err = nil // the answer is only late
	}
	return d, ctx.Err() == nil
}

// details makes the calls of a route at the manager that the watcher reads from.
func (s *Server) details(ctx context.Context, rt route, req view.Request) (d view.Details) {
	if rt.details != nil {
		d.Err = s.Watcher.Call(ctx, func(ctx context.Context, api controlv1.ControlClient) error {
			d = rt.details(ctx, api, req)
			return d.Err
		})
	}
	return d
}

// write sends a page, compressed if the browser accepts that, because ssh may forward it over a slow link.
func write(w http.ResponseWriter, r *http.Request, p *view.Page) {
	if c, err := r.Cookie("theme"); err == nil && (c.Value == "dark" || c.Value == "light") {
		p.Theme = c.Value
	}
	doc, err := p.Render()
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	w.Header().Set("Content-Type", "text/html; charset=utf-8")
	var body io.Writer = w
	if strings.Contains(r.Header.Get("Accept-Encoding"), "gzip") {
		w.Header().Set("Content-Encoding", "gzip")
		compressed := gzip.NewWriter(w)
		defer func() { _ = compressed.Close() }() // as below
		body = compressed
	}
	w.WriteHeader(p.Status)
	_, _ = io.WriteString(body, doc.HTML) // an error means that the browser has left
}

// The stream of a page has its path behind livePrefix, its parameters, and these.
const (
	livePrefix = "/live"
	// readerParameter is the id of the reader of its log lines.
	readerParameter = "reader"
	// missingParameter is present if the page says that its object does not exist.
	missingParameter = "missing"
	// layoutParameter is the layout of the page. It can have changed before the stream begins, as while the tab is hidden.
	layoutParameter = "layout"
)

func liveURL(page *url.URL, p *view.Page, readerID string) string {
	query := page.Query()
	query.Set(layoutParameter, p.Layout())
	if readerID != "" {
		query.Set(readerParameter, readerID)
	}
	if p.Status == http.StatusNotFound {
		query.Set(missingParameter, "")
	}
	return (&url.URL{Path: livePrefix + page.Path, RawQuery: query.Encode()}).String()
}
