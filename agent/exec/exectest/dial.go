package exectest

import (
	"context"
	"fmt"
	"net"
	"syscall"

	"github.com/skep-project/skep/agent/exec"
)

func (c *controller) Dial(_ context.Context, port uint16) (net.Conn, error) {
	return c.dial(port, func(s Script) dialFunc { return s.Dial })
}

func (c *controller) DialAddress(_ context.Context, port uint16) (net.Conn, error) {
	return c.dial(port, func(s Script) dialFunc { return s.DialAddress })
}

type dialFunc = func(port uint16) (net.Conn, error)

// dial connects with the function that choose takes from the container's script.
func (c *controller) dial(port uint16, choose func(Script) dialFunc) (net.Conn, error) {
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
	case choose(script) == nil:
		return nil, fmt.Errorf("%w to port %d: %w", exec.ErrNoConnection, port, syscall.ECONNREFUSED)
	}
	return choose(script)(port)
}
