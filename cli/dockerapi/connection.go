package dockerapi

import (
	"net"
	"sync"
)

// A limitedListener accepts at most cap(open) connections at the same time; more clients wait. Package netutil
// has one too, but its connections hide their socket, which onHangUp needs.
type limitedListener struct {
	net.Listener
	open  chan struct{} // one value for each open connection
	ended <-chan struct{}
}

func (l limitedListener) Accept() (net.Conn, error) {
	select {
	case l.open <- struct{}{}:
	case <-l.ended:
		return nil, net.ErrClosed
	}
	c, err := l.Listener.Accept()
	if err != nil {
		<-l.open
		return nil, err
	}
	return &countedConn{Conn: c, leave: sync.OnceFunc(func() { <-l.open })}, nil
}

type countedConn struct {
	net.Conn
	leave func()
}

func (c *countedConn) Close() error {
	defer c.leave()
	return c.Conn.Close()
}

// onHangUp calls hungUp when the client at a socket or pipe closes its connection. A client that has only ended its
// input is still there. The caller must call stop before it closes the connection.
func onHangUp(conn net.Conn, hungUp func()) (stop func()) {
	if c, ok := conn.(*countedConn); ok {
		conn = c.Conn
	}
	return watchHangUp(conn, hungUp)
}
