// Package conn connects a command to a daemon or a manager and retries its calls.
//
// It owns the flags --host, --context, --run-dir, --timeout and --stale, the choice among
// several hosts, and the retries. It does not know the calls that commands make.
//
// Invariant: a changing call is retried with the same request id. If an earlier attempt
// may have succeeded, only hosts that see the same caller get the retry. So no change is
// made twice (see "Idempotent requests" in ordering-rules.md).
package conn

import (
	"context"
	"fmt"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/wait"
)

const socketTimeout = 3 * time.Second

// backoff has the pauses after each host has had its turn at a call.
var backoff = wait.Backoff{First: 50 * time.Millisecond, Max: time.Second}

// A Conn calls a daemon or a manager. It is not safe for concurrent use.
type Conn struct {
	streams     *iostreams.Streams
	hosts       []Host
	remote      Remote
	current     int // index of the current host
	cc          *grpc.ClientConn
	attempt     *attempt // has made cc; nil for a socket
	stopWatch   func()   // ends watchSilence for the last stream of Watch; may be nil
	pinned      bool     // the caller has chosen the only host among several, and reports its errors itself
	contact     bool     // false if the current host is a manager without contact to the quorum
	unsure      bool     // the current change may have been made: switch only to hosts that see the same caller
	warnedStale bool     // the warning about stale answers was printed
	sawRotation bool     // followRotation has nothing more to do
	level       uint32   // feature level of the swarm at the last answer; 0 before the first
	waiting     string
	hint        string
}

// New returns a connection to the first of hosts that answers. The first call connects,
// so that usage errors are reported first.
func New(s *iostreams.Streams, hosts []Host) *Conn {
	return &Conn{streams: s, hosts: hosts, current: -1, waiting: "the daemon to answer"}
}

// open connects to a host if there is no usable connection. Its error explains how to start
// a daemon.
func (c *Conn) open(ctx context.Context) error {
	if _, abandoned := c.attempt.successor(); c.cc != nil && !abandoned {
		return nil
	}
	return c.next(ctx)
}

// Close closes the connection.
func (c *Conn) Close() {
	c.unwatch()
	if c.cc != nil {
		_ = c.cc.Close() // no call is pending, and the process is about to end
		c.cc = nil
	}
}

// Waiting sets what the command waits for. A timeout error contains it.
func (c *Conn) Waiting(format string, args ...any) { c.waiting = fmt.Sprintf(format, args...) }

// Background notes that the requested operation continues without ctl, and which command
// shows its progress.
func (c *Conn) Background(command string) {
	c.hint = fmt.Sprintf("the operation continues in the background; %q shows its progress", command)
}

// Pause waits for the poll interval, or until ctx ends.
func (c *Conn) Pause(ctx context.Context) error {
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(c.streams.Poll):
		return nil
	}
}

// Streams returns the command's input and output streams.
func (c *Conn) Streams() *iostreams.Streams { return c.streams }

// InTeams reports whether the user has roles only in teams. The managers then hide the objects of others.
func (c *Conn) InTeams() bool {
	who, _ := c.Context()
	return who != nil && rpc.IsTeamRole(who.Role)
}

// markStale prints a warning with the answer's age, once, if the answer is stale.
func (c *Conn) markStale(header metadata.MD) {
	f, ok := rpc.FreshnessOf(header)
	if c.warnedStale || !ok || !f.Stale {
		return
	}
	c.warnedStale = true
	switch {
	case f.InContact:
		c.streams.Info("stale: the last state that this manager received; the other managers were not contacted")
	case f.Silence > 0:
		c.streams.Info("stale: the last state that this manager received; it lost contact with the quorum %s ago", formatter.FormatDuration(f.Silence))
	default:
		c.streams.Info("stale: the last state that this manager received; it has no contact with the quorum")
	}
}
