package session

import (
	"context"
	"errors"
	"fmt"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// ErrNoSession means that no manager has received the farewell. The caller may retry with
// the next session.
var ErrNoSession = errors.New("no open session with a manager")

// errFarewellCommitted ends a session after the managers have committed its farewell.
var errFarewellCommitted = errors.New("the managers have committed the stop announcement")

// AnnounceStop sends the reason why this node's session ends, after all unsent task states.
// It returns when the managers have committed it or ctx ends. The client opens no other session
// after AnnounceStop unless it returns ErrNoSession.
func (c *Client) AnnounceStop(ctx context.Context, kind modelv1.Farewell) error {
	c.mu.Lock()
	main := c.main
	c.stopAnnounced = c.stopAnnounced || main != nil
	c.mu.Unlock()
	if main == nil {
		return ErrNoSession
	}
	select {
	case main.farewell <- kind:
	case <-main.done:
		c.reopen()
		return ErrNoSession
	case <-ctx.Done():
		return ctx.Err()
	}
	select {
	case <-main.done:
	case <-ctx.Done():
		return ctx.Err()
	}
	if !main.farewellCommitted {
		c.reopen()
		return fmt.Errorf("the session ended before the stop announcement was committed: %w", ErrNoSession)
	}
	return nil
}

// reopen lets Run open another session after a farewell that was not committed.
func (c *Client) reopen() {
	c.mu.Lock()
	c.stopAnnounced = false
	c.mu.Unlock()
	notify(c.recheck)
}

func (c *Client) isStopAnnounced() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.stopAnnounced
}
