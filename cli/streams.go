package cli

import (
	"cmp"
	"math"
	"os"
	"os/signal"

	"golang.org/x/term"

	"github.com/skep-project/skep/cli/iostreams"
)

// ProcessStreams returns the streams of this process, and prepares its terminal for escape sequences.
func ProcessStreams() iostreams.Streams {
	enableEscapes()
	return iostreams.Streams{
		In:        os.Stdin,
		Out:       os.Stdout,
		Err:       os.Stderr,
		LookupEnv: os.LookupEnv,
		Environ:   os.Environ,
		Ask:       ask,
		Terminal:  func() (int, bool) { return terminalWidth(os.Stderr) },
		Width:     func() int { return outputWidth(os.Stdout) },
		Console:   processConsole(),
		Signals: func(which ...os.Signal) (<-chan os.Signal, func()) {
			received := make(chan os.Signal, 16) // further ones are lost
			signal.Notify(received, which...)
			return received, func() { signal.Stop(received) }
		},
	}
}

// terminalWidth reports whether f is a terminal. The width is 0 if it is not known, as on a serial console.
func terminalWidth(f *os.File) (width int, ok bool) {
	width, _, err := term.GetSize(int(f.Fd()))
	return max(width, 0), err == nil
}

// outputWidth returns the width of a terminal, or 0 if f is none. If the width is not known, it is one that cuts no line.
func outputWidth(f *os.File) int {
	if width, ok := terminalWidth(f); ok {
		return cmp.Or(width, math.MaxUint16)
	}
	return 0
}

// processConsole returns the terminal of this process, or nil if the standard input is no terminal.
func processConsole() iostreams.Console {
	if !term.IsTerminal(int(os.Stdin.Fd())) {
		return nil
	}
	return console{}
}

// console is the terminal behind the standard input and output.
type console struct{}

func (console) Raw() (restore func(), err error) {
	fd := int(os.Stdin.Fd())
	was, err := term.MakeRaw(fd)
	if err != nil {
		return nil, err
	}
	restoreOutput := rawOutput()
	return func() { restoreOutput(); _ = term.Restore(fd, was) }, nil // fails only if the terminal is gone
}

func (console) Size() (width, height int) {
	for _, f := range []*os.File{os.Stdout, os.Stdin} {
		if width, height, err := term.GetSize(int(f.Fd())); err == nil {
			return width, height
		}
	}
	return 0, 0
}
