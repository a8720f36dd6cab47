//go:build unix

package exec

import (
	"context"
	"io"
	"os"
	"syscall"
)

// forwarded has the signals that ctl sends on to the program, with their numbers on Linux. Some differ on macOS.
var forwarded = map[os.Signal]uint32{
	syscall.SIGINT: 2, syscall.SIGQUIT: 3, syscall.SIGUSR1: 10, syscall.SIGUSR2: 12, syscall.SIGTERM: 15, syscall.SIGWINCH: resized,
}

// pollSize does nothing, because a signal reports each new size.
func (*session) pollSize(context.Context) {}

// allKeys returns the input of a raw terminal, which has each key already.
func allKeys(terminal io.Reader) io.Reader { return terminal }
