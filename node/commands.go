package node

import (
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/ca/keystore"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/wait"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// command is a command that changes this node's membership, from a call on the unix socket.
// One goroutine executes the commands in sequence.
type command struct {
	// do changes the files on disk. It runs after the current membership, if any, has
	// stopped.
	do func(context.Context) error
	// before runs while the membership is still active. Its error refuses the command.
	before func(context.Context, *member) error
	// locked permits the command on a locked manager and on a node outside the required
	// FIPS mode.
	locked bool
	// stopTasks makes the node stop its tasks, each with its own signal and grace period,
	// before the membership ends. During that time only a command with skipsGrace is
	// accepted.
	stopTasks, skipsGrace bool
	done                  chan error // capacity 1
}

// submit submits a command and waits for its result.
func (n *Node) submit(ctx context.Context, c command) error {
	c.done = make(chan error, 1)
	select {
	case n.commands <- c:
	case <-ctx.Done():
		return rpc.Errorf(errdefs.ErrUnavailable, "another command that changes this node is in progress")
	}
	select {
	case err := <-c.done:
		return err
	case <-ctx.Done():
		return rpc.Errorf(errdefs.ErrUnavailable, `the daemon continues in the background; see "ctl info"`)
	}
}

// run loads the identity and runs the node as a member, or waits for one, until ctx
// ends.
func (n *Node) run(ctx context.Context) error {
	for ctx.Err() == nil {
		id, err := n.keys.Load()
		switch {
		case errors.Is(err, fs.ErrNotExist):
			if req := n.savedJoin(ctx); req != nil {
				if n.joinFailure = n.awaitAcceptance(ctx, req); n.joinFailure != nil {
					n.cfg.Log.LogAttrs(ctx, slog.LevelError, "the managers rejected this node", slog.Any("err", n.joinFailure))
				}
				continue
			}
			n.set(localv1.State_STATE_INACTIVE, nil, n.joinFailure)
			n.joinFailure = nil
			n.nextCommand(ctx)
			continue
		case errors.Is(err, keystore.ErrLocked):
			n.waitForUnlock(ctx)
			continue
		case err != nil:
			n.set(localv1.State_STATE_ERROR, nil, err)
			n.cfg.Log.LogAttrs(ctx, slog.LevelError, "loading the identity failed, waiting for a command", slog.Any("err", err))
			n.nextCommand(ctx)
			continue
		case id.Settings.FIPS && !n.cfg.FIPS:
			n.set(localv1.State_STATE_ERROR, nil, errNeedsFIPS())
			n.cfg.Log.LogAttrs(ctx, slog.LevelError, "the node does not start", slog.Any("err", errNeedsFIPS()), slog.String("hint", rpc.FIPSHint))
			n.nextCommand(ctx)
			continue
		}
		mem, err := n.newMember(ctx, id)
		if err != nil {
			n.set(localv1.State_STATE_ERROR, nil, err)
			n.cfg.Log.LogAttrs(ctx, slog.LevelError, "the node cannot start", slog.Any("err", err))
			n.nextCommand(ctx)
			continue
		}
		n.set(localv1.State_STATE_PENDING, mem, nil)
		n.runMember(ctx, mem)
	}
	return nil
}

// nextCommand executes one command on a node without a running membership.
func (n *Node) nextCommand(ctx context.Context) {
	select {
	case <-ctx.Done():
	case c := <-n.commands:
		c.done <- n.execute(ctx, c)
	}
}

// execute executes a command on a node without a running membership.
func (n *Node) execute(ctx context.Context, c command) error {
	switch {
	case c.locked:
	case n.keys.Locked():
		return errLocked()
	case n.needsFIPS():
		return errNeedsFIPS()
	}
	if c.before != nil {
		if err := c.before(ctx, nil); err != nil {
			return err
		}
	}
	return c.do(ctx)
}

// runMember runs one membership until it fails, or until ctx or a command ends it.
func (n *Node) runMember(ctx context.Context, mem *member) {
	living, end := context.WithCancel(ctx)
	defer end()
	over := make(chan error, 1)
	go func() { over <- mem.run(living) }() // every return below waits for it
	for {
		select {
		case err := <-over:
			n.handleEnd(ctx, err)
			return
		case c := <-n.commands:
			if c.before != nil {
				if err := c.before(ctx, mem); err != nil {
					c.done <- err
					continue
				}
			}
			given := []command{c}
			if c.stopTasks {
				given = n.stopTasks(ctx, mem, c)
			}
			if ctx.Err() != nil { // the daemon stops: the command is refused
				mem.setFarewell(modelv1.Farewell_FAREWELL_RESTARTING)
				n.handleEnd(ctx, <-over)
				for _, cmd := range given {
					cmd.done <- rpc.Errorf(errdefs.ErrUnavailable, "the daemon is stopping; this node is still in its swarm")
				}
				return
			}
			end()
			n.handleEnd(ctx, <-over)
			n.set(localv1.State_STATE_PENDING, nil, nil) // so that awaitMember does not return the membership that has ended
			err := given[len(given)-1].do(ctx)
			for _, cmd := range given {
				cmd.done <- err
			}
			return
		}
	}
}

// stopTasks stops the node's tasks for c. It returns c and, if one arrived during the
// stop, a command that skips the grace periods. The caller executes only the last of
// them.
func (n *Node) stopTasks(ctx context.Context, mem *member, c command) []command {
	stopping, end := context.WithTimeout(ctx, hostStopTime)
	stopped := make(chan struct{})
	go func() { // every return below waits for it
		defer close(stopped)
		mem.agent.AnnounceHostStop()
		if err := mem.agent.StopTasks(stopping); err != nil && ctx.Err() == nil {
			n.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "not all tasks were stopped; their containers are stopped without the agent", slog.Any("err", err))
		}
	}()
	defer func() { end(); <-stopped }()
	for {
		select {
		case <-stopped:
			return []command{c}
		case next := <-n.commands:
			if !next.skipsGrace {
				next.done <- rpc.Refuse(rpc.Errorf(errdefs.ErrUnavailable, "this node is leaving its swarm and stops its containers"),
					`"ctl swarm leave --force" kills them`)
				continue
			}
			if err := next.before(ctx, mem); err != nil {
				next.done <- err
				continue
			}
			return []command{c, next}
		}
	}
}

// restartPause is the pause before a failed membership restarts.
const restartPause = 2 * time.Second

// handleEnd records why a membership has ended. After a failure it pauses, and the caller
// restarts the membership.
func (n *Node) handleEnd(ctx context.Context, err error) {
	if err == nil || ctx.Err() != nil {
		return
	}
	n.set(localv1.State_STATE_ERROR, nil, err)
	n.cfg.Log.LogAttrs(ctx, slog.LevelError, "the node failed, restarting it", slog.Any("err", err))
	wait.Sleep(ctx, restartPause)
}
