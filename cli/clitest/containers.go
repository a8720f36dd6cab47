package clitest

import (
	"context"
	"fmt"
	"syscall"

	"github.com/skep-project/skep/agent/access"
	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/tarcopy"
	"github.com/skep-project/skep/manager/control/lookup"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// Containers describes the inside of every container. Tests change its fields between commands.
type Containers struct {
	// Root is the root directory, for copies.
	Root string
	// Programs has the programs that exec can start, by name. A nil program is a file that is not executable.
	Programs map[string]Program
	// Processes lists the running processes.
	Processes []exec.ProcessInfo
	// Usage returns what the container of a task has used until now. If it is nil, the nodes report no usage.
	Usage func(task id.ID) exec.Usage
}

// A Program runs in a container and returns its exit code. It must return when ctx ends, which kills a real process.
type Program func(ctx context.Context, p *Process) int32

// A Process is a running Program.
type Process struct {
	exec.ProcessSpec
	// Signals receives the signals of the user, and Widths each new width of the terminal.
	Signals chan syscall.Signal
	Widths  chan uint32
}

// server returns the part of an agent that looks into containers.
func (c *Containers) server() *access.Server {
	return &access.Server{Runtime: containerRuntime{inside: c}, TeamOf: func(id.ID) (string, bool) { return "", true }}
}

// containerRuntime has only the methods of a runtime that package access calls.
type containerRuntime struct {
	exec.Runtime
	inside *Containers
}

func (r containerRuntime) Task(exec.Spec) exec.Controller { return container{inside: r.inside} }

func (r containerRuntime) Processes(id.ID) ([]exec.ProcessInfo, error) {
	return r.inside.Processes, nil
}

func (r containerRuntime) OpenCopy(context.Context, id.ID, string) (tarcopy.Copier, error) {
	return tarcopy.OpenRoot(r.inside.Root)
}

func (r containerRuntime) Usage(task id.ID) (exec.Usage, error) {
	if r.inside.Usage == nil {
		return exec.Usage{}, exec.ErrGone
	}
	return r.inside.Usage(task), nil
}

type container struct {
	exec.Controller
	inside *Containers
}

// Exec fails with the words of runc if the program cannot start.
func (c container) Exec(ctx context.Context, spec exec.ProcessSpec) (exec.Process, error) {
	var name string // it is empty for the command of a job
	if len(spec.Args) > 0 {
		name = spec.Args[0]
	}
	program, exists := c.inside.Programs[name]
	switch {
	case !exists:
		return nil, fmt.Errorf("exec: %q: executable file not found in $PATH", name)
	case program == nil:
		return nil, fmt.Errorf("exec: %q: permission denied", name)
	}
	p := &Process{ProcessSpec: spec, Signals: make(chan syscall.Signal), Widths: make(chan uint32)}
	return process{Process: p, run: func() int32 { return program(ctx, p) }}, nil
}

// A process runs in Wait, so a detached one does nothing.
type process struct {
	*Process
	run func() int32
}

func (p process) Wait() (exec.Exit, error) { return exec.Exit{Code: p.run()}, nil }

func (p process) Signal(ctx context.Context, sig syscall.Signal) error {
	return deliver(ctx, p.Signals, sig)
}

func (p process) Resize(ctx context.Context, width, _ uint32) error {
	return deliver(ctx, p.Widths, width)
}

func deliver[T any](ctx context.Context, to chan<- T, v T) error {
	select {
	case to <- v:
		return nil
	case <-ctx.Done():
		return exec.ErrGone
	}
}

// RunningTask returns the task with a name such as "web.1", which must have a container.
func (s *Swarm) RunningTask(name string) *store.Task {
	s.Helper()
	t, err := lookup.RunningTask(s.Snapshot(), name)
	if err != nil {
		s.Fatal(err)
	}
	return t
}

// listProcesses answers the manager's question about the processes in a container.
func (c *Containers) listProcesses(ctx context.Context, _ byte, req *controlv1.ListProcessesRequest, answer *controlv1.ListProcessesResponse) error {
	found, err := c.server().Processes(ctx, req)
	answer.Processes = found.GetProcesses()
	return err
}
