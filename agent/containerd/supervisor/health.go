package supervisor

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"syscall"
	"time"

	"github.com/containerd/containerd/v2/client"

	"github.com/skep-project/skep/agent/detached"
)

// answerTimeout limits the time until a started containerd answers. It first loads the shims
// of running containers, which takes up to 15 s for each.
const answerTimeout = 60 * time.Second

// waitForAnswer returns nil when containerd answers at its socket. It returns an error if the
// process ends first or answerTimeout has passed.
func (s *Supervisor) waitForAnswer(ctx context.Context, p *detached.Process) error {
	for deadline := time.Now().Add(answerTimeout); ; {
		err := s.ping(ctx, time.Second)
		if err == nil {
			return nil
		}
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if done, perr := p.EndsWithin(20 * time.Millisecond); done || perr != nil {
			return errors.Join(detached.ErrEnded, perr)
		}
		if time.Now().After(deadline) {
			return fmt.Errorf("containerd (process %d) has not answered at %s for %v: %w", p.PID, s.Address(), answerTimeout, err)
		}
	}
}

// monitor returns when containerd's process or ctx has ended. It kills a containerd that has
// not answered for answerTimeout; the containers continue to run.
func (s *Supervisor) monitor(ctx context.Context, p *detached.Process) error {
	for answered := time.Now(); ; {
		period, stop := context.WithTimeout(ctx, 10*time.Second)
		err := p.Wait(period)
		stop()
		if ctx.Err() != nil || !errors.Is(err, context.DeadlineExceeded) {
			return err
		}
		err = s.ping(ctx, 10*time.Second)
		switch {
		case err == nil:
			answered = time.Now()
		case time.Since(answered) > answerTimeout && ctx.Err() == nil:
			return errors.Join(fmt.Errorf("containerd (process %d) has not answered for %v: %w", p.PID, answerTimeout, err),
				p.Signal(syscall.SIGKILL), p.Wait(ctx))
		}
	}
}

// ping asks containerd for its version.
func (s *Supervisor) ping(ctx context.Context, timeout time.Duration) error {
	if _, err := os.Stat(s.Address()); err != nil {
		return err
	}
	c, err := client.New(s.Address(), client.WithTimeout(time.Second))
	if err != nil {
		return err
	}
	defer c.Close() //nolint:errcheck // the connection is only read
	ctx, stop := context.WithTimeout(ctx, timeout)
	defer stop()
	_, err = c.Version(ctx)
	return err
}

// Stop ends the containerd of this configuration, if it runs, and returns when its
// process has ended. Call it when the node leaves the cluster, after Run has returned and
// all containers are removed. Stop does not end containers.
func (s *Supervisor) Stop(ctx context.Context) error {
	p, err := s.find()
	if err != nil {
		return fmt.Errorf("stop private containerd: %w", err)
	}
	if p == nil {
		return nil
	}
	defer p.Release()
	if err := p.Terminate(ctx); err != nil {
		return fmt.Errorf("stop private containerd (process %d): %w", p.PID, err)
	}
	if err := os.Remove(s.pidFile()); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("stop private containerd: %w", err)
	}
	return nil
}
