package dockerapi

import (
	"errors"
	"net"

	"golang.org/x/sys/windows"
)

var peekNamedPipe = windows.NewLazySystemDLL("kernel32.dll").NewProc("PeekNamedPipe")

// isHungUp reports whether the other end of a named pipe is closed, and all its input is read.
func isHungUp(conn net.Conn) bool {
	pipe, ok := conn.(interface{ Fd() uintptr })
	if !ok {
		return false
	}
	succeeded, _, err := peekNamedPipe.Call(pipe.Fd(), 0, 0, 0, 0, 0)
	return succeeded == 0 && errors.Is(err, windows.ERROR_BROKEN_PIPE)
}
