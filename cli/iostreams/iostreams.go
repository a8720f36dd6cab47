// Package iostreams provides ctl's input and output streams, error messages and exit codes.
//
// It prints an error as two lines: "ctl: what happened" and "ctl: hint: what to do next".
// It does not depend on any command.
//
// Invariants: Out gets only data and Err all messages, so the output of a command can be
// piped into another. On a terminal, no text from the swarm controls it.
package iostreams

import (
	"context"
	"fmt"
	"io"
	"net"
	"os"
	"time"

	"github.com/skep-project/skep/internal/sealed"
)

// Streams contains the input, output and environment of a command. Main fills it once;
// tests use buffers and a fixed clock.
type Streams struct {
	// In is the standard input. Commands may read a token from it.
	In io.Reader
	// Out gets the data and Err the messages.
	Out, Err io.Writer
	// LookupEnv returns an environment variable and whether it is set. Nil means an empty
	// environment.
	LookupEnv func(string) (string, bool)
	// Environ returns the whole environment as KEY=VALUE. Nil means an empty environment.
	Environ func() []string
	// Terminal returns the width of the terminal behind Err in columns, or 0 if it is not known. ok is false if
	// Err is no terminal. Nil means the same.
	Terminal func() (width int, ok bool)
	// Width returns the width of the terminal behind Out in columns, or 0 if Out is no
	// terminal. Nil means the same.
	Width func() int
	// Ask prompts on the terminal and reads a line without echo. Nil means that there is
	// no terminal. For a new value, use AskNew.
	Ask func(ctx context.Context, prompt string) (sealed.Secret, error)
	// Console is the terminal behind In and Out. Nil means that In is no terminal.
	Console Console
	// Signals sends the signals of this process to the channel that it returns, until stop is
	// called. Nil means that there are none.
	Signals func(which ...os.Signal) (received <-chan os.Signal, stop func())
	// Now returns the time for ages if the cluster did not send its own. Nil means
	// time.Now.
	Now func() time.Time
	// Poll is the pause between two polls. Zero means 250 ms.
	Poll time.Duration
	// DialSocket connects to the socket of a daemon. Nil means a net.Dialer.
	DialSocket func(ctx context.Context, path string) (net.Conn, error)
	// DialManager connects to a manager on the network. Nil means a net.Dialer.
	DialManager func(ctx context.Context, address string) (net.Conn, error)
}

// A Console is a terminal that a remote program can use.
type Console interface {
	// Raw passes every key to the program, until the caller calls restore.
	Raw() (restore func(), err error)
	// Size returns the size in characters.
	Size() (width, height int)
}

// WithDefaults returns a copy of s with defaults for all unset fields.
func (s Streams) WithDefaults() *Streams {
	if s.LookupEnv == nil {
		s.LookupEnv = func(string) (string, bool) { return "", false }
	}
	if s.Environ == nil {
		s.Environ = func() []string { return nil }
	}
	if s.Terminal == nil {
		s.Terminal = func() (int, bool) { return 0, false }
	}
	if s.Width == nil {
		s.Width = func() int { return 0 }
	}
	if s.Signals == nil {
		s.Signals = func(...os.Signal) (<-chan os.Signal, func()) { return nil, func() {} }
	}
	if s.Now == nil {
		s.Now = time.Now
	}
	if s.Poll == 0 {
		s.Poll = 250 * time.Millisecond
	}
	return &s
}

// Getenv returns an environment variable, or "" if it is not set.
func (s *Streams) Getenv(name string) string {
	value, _ := s.LookupEnv(name)
	return value
}

// Println prints a line of data to Out.
func (s *Streams) Println(format string, args ...any) error {
	_, err := fmt.Fprintf(s.Out, format+"\n", args...)
	return err
}

// Warn prints a warning to Err.
func (s *Streams) Warn(text string) {
	_, _ = fmt.Fprintln(s.Err, "ctl: warning: "+oneLine(text)) // no way to report a failed write to stderr
}

// Warnings prints each warning.
func (s *Streams) Warnings(texts []string) {
	for _, t := range texts {
		s.Warn(t)
	}
}

// Info prints a message to Err that is neither a warning nor an error.
func (s *Streams) Info(format string, args ...any) {
	_, _ = io.WriteString(s.Err, Printable(fmt.Sprintf("ctl: "+format+"\n", args...))) // as in Warn
}
