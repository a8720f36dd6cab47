package handshake

import (
	"net"
	"syscall"

	"golang.org/x/sys/unix"
)

// peerClosed reports whether the peer has closed the connection, even for writing only. A peer
// in a handshake has no reason to close only one direction.
func peerClosed(c net.Conn) bool {
	k, ok := c.(syscall.Conn)
	if !ok {
		return false // not a kernel socket
	}
	raw, err := k.SyscallConn()
	if err != nil {
		return true // closed on this side
	}
	const hungUp = unix.POLLRDHUP | unix.POLLHUP | unix.POLLERR
	var is bool
	err = raw.Control(func(fd uintptr) {
		polled := []unix.PollFd{{Fd: int32(fd), Events: unix.POLLRDHUP}}
		n, err := unix.Poll(polled, 0)
		is = err == nil && n > 0 && polled[0].Revents&hungUp != 0
	})
	return err != nil || is
}
