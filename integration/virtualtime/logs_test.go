package virtualtime

import (
	"context"
	"log/slog"
	"sync"
	"testing"
	"time"
)

// A logRecorder collects the daemons' logs. It writes them to the test's output with the time
// since the test began.
type logRecorder struct {
	out   slog.Handler
	began time.Time

	mu      sync.Mutex // guards the fields below
	records []record
	// observer, if set, is called with each record, in the goroutine that logs it.
	observer func(record)
}

// A record is one line of a host's log.
type record struct {
	at      time.Time
	host    string
	level   slog.Level
	message string
	attrs   map[string]string
}

func newLogRecorder(t *testing.T) *logRecorder {
	level := slog.LevelInfo
	if testing.Verbose() {
		level = slog.LevelDebug
	}
	l := &logRecorder{began: time.Now()}
	l.out = slog.NewTextHandler(t.Output(), &slog.HandlerOptions{
		Level: level,
		ReplaceAttr: func(_ []string, a slog.Attr) slog.Attr {
			if a.Key == slog.TimeKey {
				return slog.Duration("t", a.Value.Time().Sub(l.began))
			}
			return a
		},
	})
	return l
}

// loggerOf returns the logger of a host.
func (l *logRecorder) loggerOf(host string) *slog.Logger {
	return slog.New(writer{l, host, l.out.WithAttrs([]slog.Attr{slog.String("host", host)})})
}

// observe sets the observer. Nil removes it.
func (l *logRecorder) observe(f func(record)) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.observer = f
}

// since returns the records with the given text since a time.
func (l *logRecorder) since(at time.Time, text string) []record {
	l.mu.Lock()
	defer l.mu.Unlock()
	var found []record
	for _, r := range l.records {
		if r.message == text && !r.at.Before(at) {
			found = append(found, r)
		}
	}
	return found
}

// warnings returns the warnings and errors since a time.
func (l *logRecorder) warnings(at time.Time) (found []record) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, r := range l.records {
		if r.level >= slog.LevelWarn && !r.at.Before(at) {
			found = append(found, r)
		}
	}
	return found
}

// sessionOf returns the address of the manager that a host's agent is connected to.
func (l *logRecorder) sessionOf(h *host) string { return l.sessionAt(h, time.Now()) }

// sessionAt returns the same address as of an earlier time.
func (l *logRecorder) sessionAt(h *host, at time.Time) string {
	address := ""
	for _, r := range l.since(l.began, "session opened") {
		if r.host == h.name && !r.at.After(at) {
			address = r.attrs["address"]
		}
	}
	return address
}

// writer is a journal's log handler for one host.
type writer struct {
	journal *logRecorder
	host    string
	out     slog.Handler
}

func (w writer) Enabled(ctx context.Context, l slog.Level) bool { return w.out.Enabled(ctx, l) }

func (w writer) Handle(ctx context.Context, r slog.Record) error {
	if r.Message == "raft library message" && !includeRaftLogs {
		return nil
	}
	facts := make(map[string]string)
	r.Attrs(func(a slog.Attr) bool {
		facts[a.Key] = a.Value.String()
		return true
	})
	line := record{at: r.Time, host: w.host, level: r.Level, message: r.Message, attrs: facts}
	w.journal.mu.Lock()
	w.journal.records = append(w.journal.records, line)
	observer := w.journal.observer
	w.journal.mu.Unlock()
	if observer != nil {
		observer(line)
	}
	return w.out.Handle(ctx, r)
}

func (w writer) WithAttrs(attrs []slog.Attr) slog.Handler {
	return writer{w.journal, w.host, w.out.WithAttrs(attrs)}
}

func (w writer) WithGroup(name string) slog.Handler {
	return writer{w.journal, w.host, w.out.WithGroup(name)}
}

// includeRaftLogs includes the log messages of raft.
const includeRaftLogs = false
