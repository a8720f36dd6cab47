package exec

import (
	"context"
	"time"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/internal/wait"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// Attach runs a program as "ctl exec" does, and returns its exit status. limit applies until it has started.
func Attach(ctx context.Context, api *conn.Conn, start *controlv1.ExecStart, limit time.Duration) error {
	return (&session{s: api.Streams(), start: start, window: wait.Window{Size: inputWindow}}).run(ctx, api, limit)
}
