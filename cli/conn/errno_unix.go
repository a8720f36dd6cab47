//go:build unix

package conn

import "syscall"

// The errors of sockets.
const (
	errRefused = syscall.ECONNREFUSED
	errReset   = syscall.ECONNRESET
	errBroken  = syscall.EPIPE
)
