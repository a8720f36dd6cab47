package exec

import (
	"context"
	"errors"
	"net"
	"syscall"
)

// ErrNoAddress reports that a container has no address of its own, for example because it uses the network of its host.
var ErrNoAddress = errors.New("the container has no address of its own")

// DialPort connects to a port on the loopback address of a container. If that refuses the connection, it connects to the
// container's own address, and atAddress is true. The errors are those of [Controller.Dial].
func DialPort(ctx context.Context, c Controller, port uint16) (conn net.Conn, atAddress bool, err error) {
	conn, onLoopback := c.Dial(ctx, port)
	if !errors.Is(onLoopback, syscall.ECONNREFUSED) {
		return conn, false, onLoopback
	}
	if conn, err = c.DialAddress(ctx, port); errors.Is(err, ErrNoAddress) {
		return nil, false, onLoopback
	}
	return conn, err == nil, err
}
