package daemon

import (
	"context"
	"log/slog"
	"sync"
	"time"
)

// The log limiter writes each warning or error at most perWindow times per window. The
// next window reports how many were suppressed. Records are counted by message, without
// attributes, so a thousand similar task failures are written thirty times. At most
// maxMessages messages are counted, which is more than the program has.
const (
	window      = time.Minute
	perWindow   = 30
	maxMessages = 1024
)

// logLimiter is a log handler that suppresses repeated records. At the debug level it
// suppresses nothing.
type logLimiter struct {
	slog.Handler
	counts *messageCounts
}

func newLogLimiter(h slog.Handler) slog.Handler {
	return logLimiter{h, &messageCounts{messages: map[string]*messageCount{}}}
}

type messageCounts struct {
	mu       sync.Mutex // guards the field below; never held during I/O
	messages map[string]*messageCount
}

// messageCount counts the records with one message in the window that starts at begin.
type messageCount struct {
	begin               time.Time
	written, suppressed int
}

// Handle writes r unless the limit of its message is reached.
func (l logLimiter) Handle(ctx context.Context, r slog.Record) error {
	if r.Level < slog.LevelWarn || l.Enabled(ctx, slog.LevelDebug) {
		return l.Handler.Handle(ctx, r)
	}
	say, before, last := l.counts.allow(r.Message, r.Time)
	if !say {
		return nil
	}
	if before > 0 || last {
		r = r.Clone()
	}
	if before > 0 {
		r.AddAttrs(slog.Int("left_out_before", before))
	}
	if last {
		r.AddAttrs(slog.Duration("more_left_out_for", window))
	}
	return l.Handler.Handle(ctx, r)
}

// allow reports whether to write a message at now, how many were suppressed in the previous
// window, and whether this is the last one in this window.
func (c *messageCounts) allow(text string, now time.Time) (say bool, before int, last bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	x := c.messages[text]
	switch {
	case x == nil && len(c.messages) >= maxMessages:
		return true, 0, false
	case x == nil:
		x = &messageCount{begin: now}
		c.messages[text] = x
	case now.Sub(x.begin) >= window:
		before = x.suppressed
		*x = messageCount{begin: now}
	}
	if x.written >= perWindow {
		x.suppressed++
		return false, 0, false
	}
	x.written++
	return true, before, x.written == perWindow
}

// WithAttrs returns a handler whose records have attrs.
func (l logLimiter) WithAttrs(attrs []slog.Attr) slog.Handler {
	return logLimiter{l.Handler.WithAttrs(attrs), l.counts}
}

// WithGroup returns a handler whose records' attributes are in a group.
func (l logLimiter) WithGroup(name string) slog.Handler {
	return logLimiter{l.Handler.WithGroup(name), l.counts}
}
