package conn

import "golang.org/x/sys/windows"

// The errors of sockets. Package syscall has the names of Unix too, but Windows never returns their values.
const (
	errRefused = windows.WSAECONNREFUSED
	errReset   = windows.WSAECONNRESET
	errBroken  = windows.WSAECONNABORTED
)
