package exectest

import (
	"context"
	"fmt"
	"net"
	"net/netip"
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
	script, err := c.runningScript()
	switch {
	case err != nil:
		return nil, err
	case choose(script) == nil:
		return nil, fmt.Errorf("%w to port %d: %w", exec.ErrNoConnection, port, syscall.ECONNREFUSED)
	}
	return choose(script)(port)
}

func (c *controller) Listeners(context.Context) ([]netip.AddrPort, error) {
	if len(c.spec.Template.GetNetworks()) == 0 {
		return nil, exec.ErrNoAddress
	}
	script, err := c.runningScript()
	if err != nil {
		return nil, err
	}
	addresses := []netip.AddrPort{netip.MustParseAddrPort("127.0.0.11:53")} // the name server of the node
	if script.Listeners != nil {
		addresses = append(addresses, script.Listeners()...)
	}
	return addresses, nil
}

// runningScript returns the script of the container, or [exec.ErrGone] if the container does not run.
func (c *controller) runningScript() (Script, error) {
	found, _, script, err := c.find()
	if err != nil {
		return Script{}, err
	}
	c.host.mu.Lock()
	defer c.host.mu.Unlock()
	if found == nil || !found.running {
		return Script{}, exec.ErrGone
	}
	return script, nil
}
