package conn

import (
	"context"
	"errors"
	"runtime"

	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
)

// hasDaemon is false on the systems for which ctl is only a client.
const hasDaemon = runtime.GOOS == "linux"

// errNoDaemon is the error of the default context on these systems.
var errNoDaemon = errors.New("no context is selected, and a daemon on this machine needs Linux")

// ClientOnlyHint is the hint for a command that needs Linux.
const ClientOnlyHint = `"ctl context create" and "ctl context use" select a swarm; "ctl machine init USER@HOST" creates one on a Linux host`

// Local returns a client for the daemon's local services, connected to the first host
// that answers. It is for streaming calls, which cannot be retried.
func Local(ctx context.Context, c *Conn) (localv1.LocalClient, error) {
	if err := c.open(ctx); err != nil {
		return nil, err
	}
	return localv1.NewLocalClient(c.cc), c.requireLocal()
}
