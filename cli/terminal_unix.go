//go:build unix

package cli

// The files of this process's terminal.
const terminalInput, terminalOutput = "/dev/tty", "/dev/tty"

// enableEscapes does nothing, because a terminal always interprets escape sequences.
func enableEscapes() {}

// rawOutput does nothing, because the input and the output of a terminal have one mode.
func rawOutput() (restore func()) { return func() {} }
