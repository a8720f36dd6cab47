package access

import (
	"context"
	"fmt"
	"time"

	"github.com/containerd/errdefs"
	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// statsInterval is the pause between the first two messages with the usage of tasks, and the shortest between later ones.
const statsInterval = time.Second

// usageRuntime is a runtime that knows what containers use.
type usageRuntime interface {
	Usage(task id.ID) (exec.Usage, error)
}

// hostRuntime is a runtime that knows what its host uses.
type hostRuntime interface {
	HostUsage(ctx context.Context) (exec.HostUsage, error)
}

// Stats sends the usage of tasks until the user is gone. request is a
// NodeStatsRequest.
func (s *Server) Stats(ctx context.Context, request []byte, stream Stream) error {
	asked := &controlv1.NodeStatsRequest{}
	if err := decode(request, asked); err != nil {
		return err
	}
	return s.WatchUsage(ctx, asked, func(m *controlv1.NodeStatsResponse) error { return stream.Send(m) })
}

// WatchUsage sends the usage of the tasks that run in the requested interval, until ctx ends or send fails.
func (s *Server) WatchUsage(ctx context.Context, asked *controlv1.NodeStatsRequest, send func(*controlv1.NodeStatsResponse) error) error {
	rt, ok := s.Runtime.(usageRuntime)
	if !ok {
		return rpc.Errorf(errdefs.ErrNotImplemented, "the runtime of this node does not know what containers use")
	}
	boot, err := bootTime()
	if err != nil {
		return err
	}
	tick := time.NewTicker(statsInterval)
	defer tick.Stop()
	for sent := 0; ; sent++ {
		if sent == 1 && time.Duration(asked.GetInterval()) > statsInterval {
			tick.Reset(time.Duration(asked.GetInterval()))
		}
		m := &controlv1.NodeStatsResponse{}
		if asked.GetNode() {
			m.Node = s.nodeUsage(ctx)
		}
		for _, b := range asked.GetTasks() {
			task, err := id.FromBytes(b)
			if err != nil {
				continue
			}
			if u, err := rt.Usage(task); err == nil { // otherwise it has just ended
				m.Tasks = append(m.Tasks, taskUsage(task, boot, u))
			}
		}
		if err := send(m); err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
	}
}

// nodeUsage returns what the host uses, or nil if that is not known.
func (s *Server) nodeUsage(ctx context.Context) *controlv1.NodeUsage {
	rt, ok := s.Runtime.(hostRuntime)
	if !ok {
		return nil
	}
	u, err := rt.HostUsage(ctx)
	if err != nil { // the usage of the tasks is still of use
		return nil
	}
	return &controlv1.NodeUsage{Cpu: uint64(u.CPU), CpuTotal: uint64(u.CPUTotal), Memory: u.Memory, MemoryTotal: u.MemoryTotal, Disk: u.Disk, DiskTotal: u.DiskTotal}
}

// bootTime returns the start of the host by the monotonic clock. Samples count their time from it, so that a client
// can compare those of two requests.
func bootTime() (time.Time, error) {
	var since unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_MONOTONIC, &since); err != nil {
		return time.Time{}, fmt.Errorf("read the time since boot: %w", err)
	}
	return time.Now().Add(-time.Duration(since.Nano())), nil
}

func taskUsage(task id.ID, boot time.Time, u exec.Usage) *controlv1.TaskUsage {
	m := &controlv1.TaskUsage{
		Task: task.Bytes(), At: int64(time.Since(boot)), Cpu: uint64(u.CPU), Memory: u.Memory, MemoryLimit: u.MemoryLimit,
		Received: u.Received, Sent: u.Sent, Read: u.Read, Written: u.Written, Processes: u.Processes,
		OomKills: u.OOMKills, CpuObserved: int64(u.Shortage.Observed), CpuLimited: int64(u.Shortage.Limited),
	}
	if at := u.Shortage.LastOOMKill; !at.IsZero() {
		m.LastOomKillAt = int64(at.Sub(boot))
	}
	return m
}
