package exec

import (
	"context"
	"io"
	"sync"
	"syscall"
)

// UserProcess is the beginning of the IDs of programs that users run in containers. A runtime ends
// those that a killed agent left behind, except detached ones.
const UserProcess = "exec-"

// A ProcessSpec describes an additional process in a running container. The process gets the
// namespaces, cgroup, capabilities and limits of the container's own process, and also its
// value for every field that is empty here.
type ProcessSpec struct {
	// ID names the process within its container, with letters, digits and "-". A process with the
	// same ID, which a killed agent can leave behind, is killed first. Required.
	ID string
	// Args is the command line. Required without TaskCommand.
	Args []string
	// TaskCommand starts the command for which the container of an interactive one-off job waits. That works only once, and the
	// container ends with the process.
	TaskCommand bool
	// Env adds variables of the form "NAME=value"; they replace those of the same name.
	Env []string
	// Dir is the working directory, an absolute path in the container.
	Dir string
	// User is a name or a uid in the container, optionally with ":" and a group or a gid.
	User string
	// Terminal gives the process a terminal. All its output then goes to Stdout. Width and Height
	// are its first size in characters; 0 means unknown.
	Terminal      bool
	Width, Height uint32
	// Detached makes the process independent of the context of Exec and of the agent. It has no
	// terminal, no input, and its output is lost. The caller must not call Wait.
	Detached bool
	// Stdin is the input of the process; nil means none. A read may last longer than the process.
	Stdin io.Reader
	// Stdout and Stderr receive the output while the process runs; nil discards it. They can be
	// the same writer if it is safe for concurrent use, as an [Output] is.
	Stdout, Stderr io.Writer
}

// A Process is an additional process in a container, started by Controller.Exec.
type Process interface {
	// Wait returns the exit of the process after its output was written. If the context of Exec
	// ends first, Wait kills the process with all its descendants and returns the error of that
	// context. It returns [ErrGone] if the exit is unknown. The caller must call Wait once.
	Wait() (Exit, error)
	// Signal sends a signal to the process and its children in the same group. It returns [ErrGone] if the process has ended.
	Signal(ctx context.Context, sig syscall.Signal) error
	// Resize sets the size of the terminal, in characters.
	Resize(ctx context.Context, width, height uint32) error
}

// An Output stores the beginning of a process's output and discards the rest. It is safe for
// concurrent use.
type Output struct {
	limit int

	mu   sync.Mutex // guards the fields below
	data []byte
	more bool
}

// NewOutput returns an Output for at most limit bytes.
func NewOutput(limit int) *Output { return &Output{limit: limit} }

// Write never fails, so that the process can continue to write.
func (o *Output) Write(p []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	kept := min(len(p), o.limit-len(o.data))
	o.data = append(o.data, p[:kept]...)
	o.more = o.more || kept < len(p)
	return len(p), nil
}

// String returns the stored output, with " …" at its end if a part was discarded.
func (o *Output) String() string {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.more {
		return string(o.data) + " …"
	}
	return string(o.data)
}
