//go:build !linux

package rpc

import (
	"errors"
	"syscall"
)

// socketUID refuses each peer, because servers run only on Linux.
func socketUID(syscall.RawConn) (uint32, error) { return 0, errors.ErrUnsupported }

// setRetransmission keeps the defaults of the system. The calls of a client have their own time limits.
func setRetransmission(syscall.RawConn) error { return nil }

// isAcknowledged returns false. Only agents ask, and they run on Linux.
func isAcknowledged(syscall.RawConn) bool { return false }
