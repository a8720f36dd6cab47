package metrics

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus/promhttp"
	"golang.org/x/net/netutil"
)

// Limits of the server. More than maxConns connections wait; more than maxScrapes
// concurrent scrapes get an error.
const (
	maxConns   = 32
	maxScrapes = 4
	// healthTimeout limits one read of the node's health. The read uses only memory, so a
	// longer one means a deadlock.
	healthTimeout = 5 * time.Second
	// stopGrace limits how long open requests may take when the server stops.
	stopGrace = time.Second
)

// Config configures a Server. Every field is required.
type Config struct {
	// Sample and Condition return the current state of the node. The server calls them for
	// each request.
	Sample    func() Sample
	Condition func() Condition
	// Log receives the server's log records.
	Log *slog.Logger
}

// A Server serves /metrics, /healthz and /readyz.
type Server struct {
	cfg Config

	mu      sync.Mutex     // guards looking
	reading *conditionRead // not nil while a read is in progress
}

// conditionRead is a read of the node's condition that concurrent requests share.
type conditionRead struct {
	done chan struct{}
	c    Condition
}

// New returns a server. Call Serve to start it.
func New(cfg Config) *Server { return &Server{cfg: cfg} }

// Serve serves HTTP on l until ctx ends, and closes l.
func (s *Server) Serve(ctx context.Context, l net.Listener) error {
	server := &http.Server{
		Handler:           s.handler(),
		ReadHeaderTimeout: 5 * time.Second,
		ReadTimeout:       5 * time.Second,
		WriteTimeout:      3 * healthTimeout,
		IdleTimeout:       2 * time.Minute, // longer than most scrape intervals
		MaxHeaderBytes:    16 << 10,
		ErrorLog:          slog.NewLogLogger(s.cfg.Log.Handler(), slog.LevelDebug),
	}
	ended := make(chan struct{})
	stop := context.AfterFunc(ctx, func() {
		defer close(ended)
		bye, end := context.WithTimeout(context.WithoutCancel(ctx), stopGrace)
		defer end()
		if err := server.Shutdown(bye); err != nil {
			_ = server.Close() // ends the requests that exceed stopGrace
		}
	})
	err := server.Serve(netutil.LimitListener(l, maxConns))
	if !stop() {
		<-ended
	}
	if err != nil && !errors.Is(err, http.ErrServerClosed) {
		return fmt.Errorf("serve metrics at %s: %w", l.Addr(), err)
	}
	return nil
}

// handler returns the handler of all pages.
func (s *Server) handler() http.Handler {
	mux := http.NewServeMux()
	mux.Handle("GET /metrics", promhttp.HandlerFor(newRegistry(s.cfg.Sample), promhttp.HandlerOpts{
		ErrorHandling: promhttp.HTTPErrorOnError, MaxRequestsInFlight: maxScrapes, Timeout: 2 * healthTimeout,
	}))
	mux.HandleFunc("GET /healthz", func(w http.ResponseWriter, r *http.Request) {
		s.writeChecks(w, r, func(c Condition) []Check { return c.alive(time.Now()) })
	})
	mux.HandleFunc("GET /readyz", func(w http.ResponseWriter, r *http.Request) {
		s.writeChecks(w, r, Condition.ready)
	})
	return mux
}

// healthResponse is the response of the health pages.
type healthResponse struct {
	OK     bool    `json:"ok"`
	Checks []Check `json:"checks"`
}

// writeChecks writes the results of the checks, with status 200 if all succeed and 503
// otherwise.
func (s *Server) writeChecks(w http.ResponseWriter, r *http.Request, checks func(Condition) []Check) {
	v := healthResponse{OK: true}
	if c, ok := s.readCondition(r.Context()); ok {
		v.Checks = checks(c)
	} else {
		v.Checks = []Check{check("answers", false, fmt.Sprintf("the daemon did not report its health within %v: it may be deadlocked", healthTimeout))}
	}
	for _, c := range v.Checks {
		v.OK = v.OK && c.OK
	}
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Cache-Control", "no-store")
	if !v.OK {
		w.WriteHeader(http.StatusServiceUnavailable)
	}
	enc := json.NewEncoder(w)
	enc.SetEscapeHTML(false)
	enc.SetIndent("", "  ")
	_ = enc.Encode(v) // fails if the client has disconnected
}

// readCondition returns the node's condition, or false if that takes longer than patience.
// Concurrent requests share one read, so a deadlock blocks only one goroutine.
func (s *Server) readCondition(ctx context.Context) (Condition, bool) {
	s.mu.Lock()
	l := s.reading
	if l == nil {
		l = &conditionRead{done: make(chan struct{})}
		s.reading = l
		go func() { // not awaited, because it may block for ever
			l.c = s.cfg.Condition()
			s.mu.Lock()
			s.reading = nil
			s.mu.Unlock()
			close(l.done)
		}()
	}
	s.mu.Unlock()
	late := time.NewTimer(healthTimeout)
	defer late.Stop()
	select {
	case <-l.done:
		return l.c, true
	case <-late.C:
	case <-ctx.Done():
	}
	return Condition{}, false
}
