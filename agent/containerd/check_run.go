package containerd

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"strconv"
	"time"

	"github.com/skep-project/skep/agent/containerd/containerinit"
	"github.com/skep-project/skep/agent/exec"
)

const (
	// helperStartTimeout limits the time in which a helper must start a command. The container can have stopped the helper
	// with a signal, and snapshots of its volumes wait meanwhile. After it, the helper has failed.
	helperStartTimeout = 5 * time.Second
	// helperGrace limits the wait for the last answers after the time limit of a command. After it, the helper has failed.
	helperGrace = containerinit.OutputTimeout + time.Second
)

// Run runs a command through the helper.
func (h *checkHelper) Run(ctx context.Context, args []string, output io.Writer) (exec.Exit, error) {
	if h.spent != nil {
		return exec.Exit{}, h.fail(h.spent)
	}
	leave, err := h.gate.Enter(ctx, h.ContainerID()) // a frozen helper does not answer
	if err != nil {
		return exec.Exit{}, err
	}
	run := &checkRun{id: rand.Text(), output: output}
	h.last = run
	err = h.request(ctx, run, args)
	leave()
	if err != nil {
		return exec.Exit{}, h.fail(err)
	}
	err = run.follow(ctx, h.lines, &run.done)
	late := err != nil && errors.Is(err, ctx.Err())
	killed := late && !run.exited
	if late {
		err = h.finish(ctx, run)
	}
	h.spent = err
	switch {
	case !run.exited:
		return exec.Exit{}, h.fail(err)
	case killed:
		return exec.Exit{}, ctx.Err()
	}
	return run.exit, nil
}

// fail returns the error of Run for a helper that must be closed. The cause is not wrapped, because a timeout of the helper
// is not one of the command.
func (h *checkHelper) fail(cause error) error {
	h.spent = cause
	return fmt.Errorf("%w: %s", exec.ErrHelperFailed, cause.Error())
}

// request returns when the helper has started the command.
func (h *checkHelper) request(ctx context.Context, run *checkRun, args []string) error {
	ctx, stop := context.WithTimeout(ctx, helperStartTimeout)
	defer stop()
	deadline, _ := ctx.Deadline()
	if err := h.requests.SetWriteDeadline(deadline); err != nil {
		return err
	}
	if _, err := h.requests.WriteString(containerinit.Request{ID: run.id, Dir: h.workdir, Args: args}.Line()); err != nil {
		return err
	}
	return run.follow(ctx, h.lines, &run.started)
}

// finish kills a command that still runs, and reads the remaining answers. The helper continues: it has the output so far, and
// it reaps the killed processes. What earlier commands have left in the background is not below this helper, and continues too.
func (h *checkHelper) finish(ctx context.Context, run *checkRun) error {
	if !run.exited && h.runs() {
		if _, err := killChildren(int(h.task.Pid()), h.pid()); err != nil {
			return err
		}
	}
	ctx, stop := context.WithTimeout(context.WithoutCancel(ctx), helperGrace)
	defer stop()
	return run.follow(ctx, h.lines, &run.done)
}

// A checkRun is what the helper has answered to one request so far.
type checkRun struct {
	id     string
	output io.Writer

	started, exited, done bool
	exit                  exec.Exit
}

// follow applies answers until reached, which is a field of r, is true.
func (r *checkRun) follow(ctx context.Context, lines <-chan string, reached *bool) error {
	for !*reached {
		select {
		case line, open := <-lines:
			if !open {
				return errors.New("it has ended")
			}
			if err := r.apply(line); err != nil {
				return err
			}
		case <-ctx.Done():
			return fmt.Errorf("it does not answer: %w", ctx.Err())
		}
	}
	return nil
}

// errBadAnswer does not quote the line, which comes from the container.
var errBadAnswer = errors.New("its answer does not fit the request")

// apply records an answer. It returns an error for an answer to another request, and for one that is out of order.
func (r *checkRun) apply(line string) error {
	a, ok := containerinit.ParseAnswer(line)
	if !ok || a.ID != r.id {
		return errBadAnswer
	}
	switch running := r.started && !r.exited; {
	case a.Event == containerinit.Refused && !r.started:
		return fmt.Errorf("it cannot start the command: %.200q", a.Text)
	case a.Event == containerinit.Started && !r.started:
		r.started = true
	case a.Event == containerinit.Output && r.started:
		_, err := io.WriteString(r.output, a.Text)
		return err
	case a.Event == containerinit.Exited && running:
		code, err := strconv.ParseUint(a.Text, 10, 8)
		if err != nil {
			return errBadAnswer
		}
		r.exited, r.exit = true, exec.Exit{Code: int32(code), At: time.Now()}
	case a.Event == containerinit.Done && r.exited:
		r.done = true
	case a.Event == containerinit.Leaving && r.exited:
		return errors.New("the previous check has left a process running")
	default:
		return errBadAnswer
	}
	return nil
}
