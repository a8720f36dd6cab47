package dockerapi

import (
	"errors"
	"net"

	"golang.org/x/sys/unix"
)

// isHungUp reports whether a socket has lost its peer. poll cannot tell that from the end of the input on macOS.
func isHungUp(conn net.Conn) (is bool) {
	socket, ok := conn.(*net.UnixConn)
	if !ok {
		return false
	}
	raw, err := socket.SyscallConn()
	if err != nil {
		return true // closed on this side
	}
	err = raw.Control(func(fd uintptr) {
		_, err := unix.Getpeername(int(fd))
		is = errors.Is(err, unix.EINVAL) || errors.Is(err, unix.ENOTCONN)
	})
	return err != nil || is
}
