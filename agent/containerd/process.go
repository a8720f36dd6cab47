package containerd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	tasksapi "github.com/containerd/containerd/api/services/tasks/v1"
	taskapi "github.com/containerd/containerd/api/types/task"
	"github.com/containerd/containerd/v2/client"
	"github.com/containerd/containerd/v2/pkg/cio"
	"github.com/containerd/errdefs"
	"github.com/containerd/errdefs/pkg/errgrpc"
	specs "github.com/opencontainers/runtime-spec/specs-go"

	"github.com/skep-project/skep/agent/containerd/containerinit"
	"github.com/skep-project/skep/agent/exec"
)

const (
	// outputTimeout limits the wait for the end of the output after a process has ended. Its
	// children can keep the output open.
	outputTimeout = 2 * time.Second
	// startTimeout limits the start of a process, which the end of its context does not interrupt.
	startTimeout = 30 * time.Second
	// endTimeout limits the time to kill a process and to delete its record.
	endTimeout = 10 * time.Second
)

// Exec starts a process in the container.
func (c *controller) Exec(ctx context.Context, s exec.ProcessSpec) (exec.Process, error) {
	if s.TaskCommand {
		return c.execTaskCommand(ctx, s)
	}
	leave, err := c.gate.Enter(ctx, c.ContainerID()) // runc refuses a frozen container
	if err != nil {
		return nil, err
	}
	defer leave()
	ctx = c.withNamespace(ctx)
	found, _, err := c.load(ctx)
	if err != nil {
		return nil, err
	}
	task, err := found.Task(ctx, nil)
	if err != nil {
		return nil, c.processError(ctx, nil, err)
	}
	settings, err := c.processSettings(ctx, found, s)
	if err == nil && strings.HasPrefix(s.ID, exec.UserProcess) { // for frequent checks, the launcher's own message is enough
		err = c.checkLaunch(ctx, task, settings)
	}
	if err != nil {
		return nil, c.processError(ctx, task, err)
	}
	p := &process{controller: c, ctx: ctx, task: task, started: make(chan struct{}), output: &outputActivity{}}
	if s.Detached {
		p.ctx = context.WithoutCancel(ctx)
	}
	err = p.start(s.ID, func() error { return p.create(s, settings) })
	close(p.started)
	if err != nil {
		return nil, c.processError(ctx, task, err)
	}
	if s.Detached {
		c.detached.Go(p.forget)
	}
	return p, nil
}

// processSettings returns the settings of the container's own process with the changes of s.
func (c *controller) processSettings(ctx context.Context, found client.Container, s exec.ProcessSpec) (*specs.Process, error) {
	spec, err := found.Spec(ctx)
	if err != nil {
		return nil, err
	}
	if s.User != "" {
		root, err := c.OpenRoot(ctx, c.spec.Task)
		if err != nil {
			return nil, err
		}
		if err := errors.Join(c.setUser(ctx, root, spec, withoutEmptyGroup(s.User), nil), root.Close()); err != nil {
			return nil, err
		}
		if err := checkUser(root.IDs, spec.Process.User); err != nil {
			return nil, err
		}
	}
	p := spec.Process
	_, env, wrapped := containerinit.Unwrap(p.Args, p.Env)
	p.Args, p.Terminal, p.Cwd = s.Args, s.Terminal && !s.Detached, orDefault(s.Dir, p.Cwd)
	if s.Width > 0 && s.Height > 0 {
		p.ConsoleSize = &specs.Box{Width: uint(s.Width), Height: uint(s.Height)}
	}
	var term []string
	if s.Terminal {
		term = []string{"TERM=xterm"}
	}
	p.Env = mergeVariables(slices.Concat(term, env, s.Env))
	if wrapped {
		p.Args, p.Env = containerinit.Wrap(p.Args, p.Env)
	}
	return p, nil
}

// processError returns the error of a process that was not started in task, which may be nil.
func (c *controller) processError(ctx context.Context, task client.Task, err error) error {
	what := "start a process in container " + c.ContainerID()
	if exec.Unavailable(err) || errdefs.IsNotFound(err) || ctx.Err() != nil {
		return c.wrapError(what, err)
	}
	if task != nil {
		if status, err := c.status(ctx, task); err == nil && status.Status != client.Running {
			return fmt.Errorf("%s: it does not run: %w", what, exec.ErrGone)
		}
	}
	return runcError{err}
}

// A process is an additional process in a container.
type process struct {
	*controller
	ctx     context.Context // of Exec; it limits the life of the process
	task    client.Task
	process client.Process
	started chan struct{} // closed when the process was started, or not
	output  *outputActivity
	// isHelper is true for the helper of health checks, whose children have sessions of their own.
	isHelper bool
}

// start ends the former process with the ID, calls create, which sets p.process, and starts that process.
func (p *process) start(id string, create func() error) error {
	if err := p.endFormer(id); err != nil {
		return fmt.Errorf("end the former process %s: %w", id, err)
	}
	if err := create(); err != nil {
		return err
	}
	// After a cancelled start, the process could run without being known to containerd.
	starting, stop := context.WithTimeout(context.WithoutCancel(p.ctx), p.startTimeout)
	defer stop()
	if err := p.process.Start(starting); err != nil {
		p.killUnnoticed(id)
		_ = p.endFormer(id) // if this fails, the next process with the same ID repeats it
		return err
	}
	return nil
}

// create creates the process without starting it.
func (p *process) create(s exec.ProcessSpec, settings *specs.Process) (err error) {
	if s.Detached {
		p.process, err = p.task.Exec(p.ctx, s.ID, settings, cio.NullIO)
		return err
	}
	streams := cio.Streams{
		Stdout: p.output.of(s.Stdout), Stderr: p.output.of(s.Stderr), Terminal: s.Terminal,
		FIFODir: p.pipesDir(p.ContainerID()),
	}
	if s.Stdin != nil {
		streams.Stdin = &input{Reader: s.Stdin, close: p.closeInput}
	}
	p.process, err = p.task.Exec(p.ctx, s.ID, settings, cio.NewCreator(func(to *cio.Streams) { *to = streams }))
	return err
}

// input is the input of a process. The process sees the end of its input when close is called.
type input struct {
	io.Reader
	close func()
}

func (i *input) Read(b []byte) (int, error) {
	n, err := i.Reader.Read(b)
	if err != nil {
		i.close()
	}
	return n, err
}

func (p *process) closeInput() {
	<-p.started // containerd opens the input of a process when it starts it
	if p.process != nil {
		_ = p.process.CloseIO(p.ctx, client.WithStdinCloser) // fails if the process has ended
	}
}

// Wait returns the exit of the process, or kills it when its context ends.
func (p *process) Wait() (exec.Exit, error) {
	exit, err := p.exit(p.ctx, p.process)
	if err == nil {
		p.awaitOutput()
	}
	ctx, stop := context.WithTimeout(context.WithoutCancel(p.ctx), endTimeout)
	defer stop()
	if err != nil {
		err = errors.Join(err, p.kill(int(p.process.Pid())))
		_, _ = p.exit(ctx, p.process) // only waits
	}
	p.close(ctx)
	return exit, err
}

// exit waits for the exit of a process, also while containerd restarts.
func (c *controller) exit(ctx context.Context, process client.Process) (exec.Exit, error) {
	for {
		ended, err := process.Wait(ctx)
		if err == nil {
			status := <-ended
			if err = status.Error(); err == nil {
				return exec.Exit{Code: int32(status.ExitCode()), At: status.ExitTime()}, nil
			}
		}
		switch err = errgrpc.ToNative(err); {
		case ctx.Err() != nil:
			return exec.Exit{}, ctx.Err()
		case !exec.Unavailable(err):
			return exec.Exit{}, c.wrapError("wait for a process in container "+c.ContainerID(), err)
		}
		idle(ctx, nil, retryPause)
	}
}

// awaitOutput waits until the output of an ended process was written. It gives up when there is no
// more output for outputTimeout, because children of the process can keep the output open. A slow
// reader gets everything.
func (p *process) awaitOutput() {
	written := make(chan struct{})
	go func() { // ends at the latest with the streams
		p.process.IO().Wait()
		close(written)
	}()
	for before := int64(-1); p.ctx.Err() == nil; {
		select {
		case <-written:
			return
		default:
		}
		writes, writing := p.output.read()
		if writes == before && !writing {
			return
		}
		before = writes
		idle(p.ctx, written, outputTimeout)
	}
}

// forget deletes containerd's record of a detached process when it has ended. If the daemon ends
// first, the record remains until the end of the container.
func (p *process) forget() {
	if _, err := p.exit(p.ctx, p.process); err == nil {
		_, _ = p.process.Delete(p.ctx) // as above
	}
}

// close deletes containerd's record of the process and its pipes.
func (p *process) close(ctx context.Context) {
	streams := p.process.IO()
	written := make(chan struct{})
	go func() {
		streams.Wait()
		close(written)
	}()
	// The shim also waits for the end of the output, until ctx ends.
	deleting, stop := context.WithTimeout(ctx, outputTimeout)
	defer stop()
	_, _ = p.process.Delete(deleting) // the shim deletes the record even if its answer is late
	streams.Cancel()
	<-written
	_ = streams.Close() // only removes the pipes
}

// endFormer kills the process with this ID, if there is one, and deletes containerd's record of it.
func (p *process) endFormer(id string) error {
	ctx, stop := context.WithTimeout(context.WithoutCancel(p.ctx), endTimeout)
	defer stop()
	defer p.openFormerPipes(id)()
	found, err := p.client.TaskService().Get(ctx, &tasksapi.GetRequest{ContainerID: p.ContainerID(), ExecID: id})
	if err != nil {
		return ignoreNotFound(errgrpc.ToNative(err))
	}
	former, err := p.task.LoadProcess(ctx, id, nil)
	if err != nil {
		return ignoreNotFound(err)
	}
	if found.GetProcess().GetStatus() == taskapi.Status_RUNNING {
		if err := p.kill(int(found.GetProcess().GetPid())); err != nil {
			return err
		}
		if _, err := p.exit(ctx, former); err != nil {
			return err
		}
	}
	_, err = former.Delete(ctx)
	return ignoreNotFound(err)
}

// openFormerPipes opens the pipes that a killed agent left behind, and returns a function that removes
// them. While the shim starts a process, it waits until another program has opened the pipes, and
// answers no question about the process.
func (p *process) openFormerPipes(id string) (remove func()) {
	paths, _ := filepath.Glob(filepath.Join(p.pipesDir(p.ContainerID()), "*", id+"-std*")) // fails only for a malformed pattern
	var pipes []*os.File
	for _, path := range paths {
		if f, err := os.OpenFile(path, os.O_RDWR, 0); err == nil { // does not block
			pipes = append(pipes, f)
		}
	}
	return func() {
		for _, f := range pipes {
			_ = f.Close()
			_ = os.RemoveAll(filepath.Dir(f.Name())) // or with the container
		}
	}
}

// kill kills a process of the container with its descendants.
func (p *process) kill(pid int) error {
	if p.isHelper {
		if err := endChildren(int(p.task.Pid()), pid); err != nil {
			return err
		}
	}
	return killTree(int(p.task.Pid()), pid)
}

// Signal sends a signal to the process and its group, as a terminal does. runc makes each process the
// leader of its own group.
func (p *process) Signal(_ context.Context, sig syscall.Signal) error {
	pid := int(p.process.Pid())
	own, err := pidNamespace(int(p.task.Pid()))
	its, ended := pidNamespace(pid)
	if err != nil || ended != nil || own != its {
		err = exec.ErrGone
	} else {
		err = syscall.Kill(-pid, sig)
	}
	return p.wrapError(fmt.Sprintf("signal %v to a process in container %s", sig, p.ContainerID()), err)
}

// Resize sets the size of the process's terminal.
func (p *process) Resize(ctx context.Context, width, height uint32) error {
	err := p.process.Resize(p.withNamespace(ctx), width, height)
	return p.wrapError("resize the terminal of a process in container "+p.ContainerID(), err)
}

// pipesDir returns the directory for the pipes of the additional processes of a container.
func (r *Runtime) pipesDir(container string) string {
	return filepath.Join(r.cfg.RunDir, "pipes", container)
}
