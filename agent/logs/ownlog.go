package logs

import (
	"context"
	"log/slog"
	"time"
)

// ownLogTime is how long the writer waits for a record of its own log. It drops records while maxOperations of them hang.
const ownLogTime = 500 * time.Millisecond

// A boundedHandler keeps the writer's own log from stopping it. That log is often on the same disk as those of the containers.
type boundedHandler struct {
	slog.Handler
	disk *disk
}

// Handle implements slog.Handler.
func (h boundedHandler) Handle(ctx context.Context, r slog.Record) error {
	r = r.Clone()
	return (&lane{disk: h.disk}).run(func() error { return h.Handler.Handle(ctx, r) })
}

// WithAttrs implements slog.Handler.
func (h boundedHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return boundedHandler{h.Handler.WithAttrs(attrs), h.disk}
}

// WithGroup implements slog.Handler.
func (h boundedHandler) WithGroup(name string) slog.Handler {
	return boundedHandler{h.Handler.WithGroup(name), h.disk}
}
