package dockerapi

import (
	"net"
	"sync"

	"golang.org/x/sys/unix"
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

// onHangUp calls hungUp when the client at a unix socket closes its connection. A client that has only ended its
// input is still there. The caller must call stop before it closes the connection.
func onHangUp(conn net.Conn, hungUp func()) (stop func()) {
	if c, ok := conn.(*countedConn); ok {
		conn = c.Conn
	}
	socket, ok := conn.(*net.UnixConn)
	if !ok {
		return func() {}
	}
	file, err := socket.File() // a copy, because a connection serves one reader at a time
	if err != nil {
		return func() {}
	}
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		raw, err := file.SyscallConn()
		if err == nil {
			err = raw.Read(isHungUp)
		}
		if err == nil { // otherwise stop was called
			hungUp()
		}
	}()
	return func() { _ = file.Close(); <-ended }
}

// isHungUp reports whether the other end of a socket is closed in both directions.
func isHungUp(fd uintptr) bool {
	polled := []unix.PollFd{{Fd: int32(fd)}} //nolint:gosec // a file descriptor
	n, err := unix.Poll(polled, 0)
	return err == nil && n > 0 && polled[0].Revents&unix.POLLHUP != 0
}
