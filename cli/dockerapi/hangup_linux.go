package dockerapi

import (
	"net"

	"golang.org/x/sys/unix"
)

// watchHangUp is onHangUp for the connection of the system.
func watchHangUp(conn net.Conn, hungUp func()) (stop func()) {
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
