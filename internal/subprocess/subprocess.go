// Package subprocess runs a program, such as an operator's command that prints an unlock key or
// the login for a registry, or that stores a backup.
//
// The program gets only the given environment. It has a time limit, which ends its child processes as well,
// and a limit for its output. The callers decode the output.
//
// Invariants: no error quotes the standard output. A message quotes what a program has printed only through a [Line].
package subprocess

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"time"
)

const (
	// outputWait is the additional wait for the output of a program that has ended, because a child process
	// can keep it open.
	outputWait = time.Second
	// maxErrors limits how much of the error output is kept, in bytes.
	maxErrors = 4 << 10
)

// watchdog is a script that runs its arguments, and kills its process group after $0 seconds.
const watchdog = `{ /bin/sleep "$0" && kill -KILL 0; } </dev/null >/dev/null 2>&1 & exec "$@"`

// A Program is a program with its limits.
type Program struct {
	// Args contains the program, as a path or as a name in PATH, and its arguments.
	Args []string
	// Env is the environment. It is empty by default.
	Env []string
	// Dir is the working directory. Empty means the root directory.
	Dir string
	// Stdin is the standard input, unless Input is set.
	Stdin string
	Input *os.File
	// Timeout limits the time of the program and its child processes. Required.
	Timeout time.Duration
	// Watchdog keeps the time limit also if this process is killed. Child processes then end with the program.
	Watchdog bool
	// MaxOutput limits the standard output in bytes. A program that prints more is ended.
	MaxOutput int
	// Isolated gives the program namespaces without a network and without other processes. It needs root.
	Isolated bool
}

// Output contains what a program has printed.
type Output struct {
	// Stdout can contain the secret. The caller clears it.
	Stdout []byte
	// Stderr is the beginning of the error output.
	Stderr []byte
}

// Run runs a program. The output is also valid with an error.
func Run(ctx context.Context, p Program) (Output, error) {
	limited, stop := context.WithTimeout(ctx, p.Timeout)
	defer stop()
	out, errs := &limitedBuffer{max: p.MaxOutput, strict: true}, &limitedBuffer{max: maxErrors}
	if p.Watchdog {
		p.Args = append([]string{"/bin/sh", "-c", watchdog, strconv.Itoa(int(p.Timeout/time.Second) + 1)}, p.Args...)
	}
	cmd := exec.CommandContext(limited, p.Args[0], p.Args[1:]...) //nolint:gosec // the operator's own program
	cmd.Env, cmd.Dir, cmd.Stdout, cmd.Stderr, cmd.WaitDelay = p.Env, cmp.Or(p.Dir, "/"), out, errs, outputWait
	if cmd.Env == nil {
		cmd.Env = []string{} // nil would pass the daemon's environment
	}
	cmd.Stdin = strings.NewReader(p.Stdin)
	if p.Input != nil {
		cmd.Stdin = p.Input
	}
	cancelWithChildren(cmd)
	if p.Isolated {
		isolate(cmd)
	}
	err := cmd.Run()
	if p.Watchdog && cmd.Process != nil {
		_ = cmd.Cancel() // the watchdog has kept the process group, unless the time limit has ended both
	}
	switch {
	case ctx.Err() != nil:
		err = ctx.Err()
	case errors.Is(limited.Err(), context.DeadlineExceeded):
		err = fmt.Errorf("no answer within %v", p.Timeout)
	case out.over:
		err = fmt.Errorf("it prints more than %d bytes", out.max)
	}
	return Output{Stdout: out.b, Stderr: errs.b}, err
}

// limitedBuffer keeps the first max bytes and records whether there were more.
type limitedBuffer struct {
	b    []byte
	max  int
	over bool
	// strict makes Write fail after max bytes. This closes the pipe and ends the program.
	strict bool
}

// Write keeps the bytes that fit.
func (b *limitedBuffer) Write(p []byte) (int, error) {
	fits := min(len(p), b.max-len(b.b))
	b.b = append(b.b, p[:fits]...)
	if b.over = b.over || fits < len(p); b.over && b.strict {
		return fits, io.ErrShortWrite
	}
	return len(p), nil
}
