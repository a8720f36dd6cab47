package node

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"github.com/containerd/errdefs"
	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/agent/detached"
	"github.com/skep-project/skep/agent/logs"
	"github.com/skep-project/skep/agent/streams"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/wait"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// containerOutput stores the output of this node's containers: pipes, and a process that writes
// what comes out of them to log files. Both outlive the daemon.
type containerOutput struct {
	*logs.Pipes
	process *detached.Supervisor
	// needed has capacity 1. It gets a value when the process has something to do.
	needed chan struct{}
	reader *logs.Reader
	log    *slog.Logger
}

func (n *Node) newContainerOutput() (*containerOutput, error) {
	pipes := filepath.Join(n.cfg.RunDir, "logs")
	process, err := detached.New(detached.Config{
		Name: "log-writer", Args: []string{"--pipes", pipes, "--logs", n.logDir()},
		RunDir: n.cfg.RunDir, OutputFile: filepath.Join(n.cfg.StateDir, "log-writer.log"), CgroupPath: n.privateCgroup(), Log: n.cfg.Log,
	})
	if err != nil {
		return nil, err
	}
	reader := &logs.Reader{LogDir: n.logDir(), RunDir: pipes, RawDir: filepath.Join(n.cfg.StateDir, agentDir, "tasks")}
	c := &containerOutput{process: process, needed: make(chan struct{}, 1), reader: reader, log: n.cfg.Log}
	c.Pipes = logs.NewPipes(logs.PipesConfig{RunDir: pipes, LogDir: n.logDir(), JournalSocket: logs.JournalSocket, Reload: c.reload, Log: n.cfg.Log})
	return c, nil
}

// reload makes the process read the directory of the pipes again, or starts it for the first container.
func (c *containerOutput) reload() error {
	if c.hasPipes() {
		wait.Notify(c.needed)
	}
	return c.process.Reload()
}

// hasPipes reports whether the process has work: output that is not complete in its log, a log to remove, or a fault to end.
func (c *containerOutput) hasPipes() bool {
	tasks, _ := os.ReadDir(c.reader.RunDir) // the first container creates the directory
	return len(tasks) > 0
}

// logDir returns the directory of the containers' logs.
func (n *Node) logDir() string { return cmp.Or(n.cfg.LogDir, logs.DefaultDir) }

// Run keeps the process running from the first container until ctx ends. The process continues after
// that.
func (c *containerOutput) Run(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { c.Pipes.Run(ctx); return nil })
	g.Go(func() error {
		if !c.hasPipes() {
			select {
			case <-c.needed:
			case <-ctx.Done():
				return nil
			}
		}
		detached.Repeat(ctx, c.process.Run, func(err error, pause time.Duration) {
			c.log.LogAttrs(ctx, slog.LevelError, "supervising the log writer failed, will retry", slog.Duration("in", pause), slog.Any("err", err))
		})
		return nil
	})
	return g.Wait()
}

// readLogs sends the output of tasks to a manager.
func (mem *member) readLogs(ctx context.Context, request []byte, s *streams.Stream) error {
	req := &localv1.ReadLogsRequest{}
	if err := proto.Unmarshal(request, req); err != nil {
		return rpc.Errorf(errdefs.ErrInvalidArgument, "decode the request: %v", err)
	}
	return mem.readOutput(ctx, req, func(m proto.Message) error { return s.Send(m) })
}

// readOutput sends the output of tasks as [localv1.ReadLogsResponse] messages.
func (mem *member) readOutput(ctx context.Context, req *localv1.ReadLogsRequest, send func(proto.Message) error) error {
	if mem.node.cfg.Environment != nil {
		return rpc.Errorf(errdefs.ErrNotImplemented, "this node stores no output")
	}
	return mem.output.reader.Read(ctx, req, send)
}

// removeOutput ends the log writer after the containers were removed.
func (n *Node) removeOutput(ctx context.Context) error {
	c, err := n.newContainerOutput()
	if err != nil {
		return err
	}
	if err := c.process.Stop(ctx); err != nil {
		return err
	}
	if err := c.FinishRemovals(); err != nil {
		return fmt.Errorf("remove the logs of containers: %w", err) // their marks stay for the next log writer
	}
	return os.RemoveAll(c.reader.RunDir)
}

// unsupervisedOutput is the output of a runtime that only removes containers, so no log writer may run.
type unsupervisedOutput struct{ *containerOutput }

// Remove removes the pipes and the log of a task.
func (u unsupervisedOutput) Remove(task id.ID) error {
	if err := u.containerOutput.Remove(task); err != nil {
		return err
	}
	if u.fault().GetCause() == modelv1.LogDiskFault_CAUSE_HUNG && u.process.IsRunning() {
		return nil // the log writer removes the log when the disk answers
	}
	if err := u.FinishRemovals(); err != nil { // the mark stays, and may be that of another task
		u.log.Warn("removing the logs of containers failed", slog.Any("err", err))
	}
	return nil
}

// fault returns why the log writer drops the output of containers, or nil.
func (c *containerOutput) fault() *modelv1.LogDiskFault {
	cause := logs.Fault(c.reader.RunDir)
	if cause == modelv1.LogDiskFault_CAUSE_UNSPECIFIED {
		return nil
	}
	return &modelv1.LogDiskFault{Cause: cause, Directory: c.reader.LogDir}
}
