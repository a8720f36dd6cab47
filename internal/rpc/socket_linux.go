package rpc

import (
	"errors"
	"syscall"

	"golang.org/x/sys/unix"
)

// socketUID returns the user id of the process at the other end of a unix socket.
func socketUID(raw syscall.RawConn) (uint32, error) {
	var cred *unix.Ucred
	var serr error
	if err := raw.Control(func(fd uintptr) {
		cred, serr = unix.GetsockoptUcred(int(fd), unix.SOL_SOCKET, unix.SO_PEERCRED)
	}); err != nil {
		return 0, err
	}
	if serr != nil {
		return 0, serr
	}
	return cred.Uid, nil
}

// setRetransmission sets TCP_USER_TIMEOUT.
//
// It also sets TCP_THIN_LINEAR_TIMEOUTS: while few packets are in flight, the kernel then
// does not double the retransmission timeout. Otherwise a link that loses one packet in
// ten delays heartbeats and reads by seconds. The option has no effect with BBR.
func setRetransmission(raw syscall.RawConn) error {
	var refused error
	err := raw.Control(func(fd uintptr) {
		refused = errors.Join(
			unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, int(keepaliveTimeout.Milliseconds())),
			unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_THIN_LINEAR_TIMEOUTS, 1))
	})
	return errors.Join(err, refused)
}

// isAcknowledged reports whether a TCP socket has had no timeout since its last acknowledgement. The kernel counts probes
// in place of retransmissions if it cannot send at all, for example without a route.
func isAcknowledged(raw syscall.RawConn) (ok bool) {
	err := raw.Control(func(fd uintptr) {
		info, err := unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO)
		ok = err == nil && info.Retransmits == 0 && info.Probes == 0
	})
	return err == nil && ok
}
