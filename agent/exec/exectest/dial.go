package exectest

import (
	"context"
	"fmt"
	"net"
	"syscall"

	"github.com/skep-project/skep/agent/exec"
)

func (c *controller) Dial(_ context.Context, port uint16) (net.Conn, error) {
	found, _, script, err := c.find()
	if err != nil {
		return nil, err
	}
	c.host.mu.Lock()
	running := found != nil && found.running
	c.host.mu.Unlock()
	switch {
	case !running:
		return nil, exec.ErrGone
	case script.Dial == nil:
		return nil, fmt.Errorf("%w to port %d: %w", exec.ErrNoConnection, port, syscall.ECONNREFUSED)
	}
	return script.Dial(port)
}
