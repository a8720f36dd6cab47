package agent

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	units "github.com/docker/go-units"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/agent/worker"
	"github.com/skep-project/skep/internal/sickness"
	"github.com/skep-project/skep/internal/wait"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	// probeInterval is how often the agent checks the container runtime and its disk.
	probeInterval = 15 * time.Second
	// unavailableInterval replaces probeInterval while the runtime does not answer. The leader stores a condition that lasts
	// for 10 seconds, so a runtime that starts together with the daemon must be noticed before.
	unavailableInterval = time.Second
	// slowProbe is the time after which a probe counts as a fault. It continues until probeTimeout, and its answer ends the fault.
	slowProbe, probeTimeout = 5 * time.Second, 30 * time.Second
	// lowDisk and lowDiskShare set the free space below which a disk is under pressure:
	// lowDisk bytes or the disk's size divided by lowDiskShare, whichever is less. The
	// pressure ends at twice that space.
	lowDisk      = 1 << 30
	lowDiskShare = 20
	// lowFiles replaces lowDisk for the number of files that the disk can still hold. It is what ext4 reserves for lowDisk bytes.
	lowFiles = 1 << 16
)

// diskUsageReporter is a runtime that can report the disk usage of its images and containers.
type diskUsageReporter interface {
	// DiskUsage returns the free and the total size in bytes.
	DiskUsage(ctx context.Context) (free, total uint64, err error)
	// FileUsage returns how many more files the disk can hold, and how many in total. Both are 0 if there is no limit.
	FileUsage(ctx context.Context) (free, total uint64, err error)
}

const runtimeUnavailable = modelv1.NodeConditionType_NODE_CONDITION_TYPE_RUNTIME_UNAVAILABLE

// watchRuntime updates the conditions of the container runtime and its disk until ctx ends.
func (a *Agent) watchRuntime(ctx context.Context, w *worker.Worker) {
	for {
		next := unavailableInterval
		if a.probeRuntime(ctx, w) {
			next = probeInterval
			w.SetRuntimeFault(0)
		}
		if !wait.Sleep(ctx, next) {
			return
		}
	}
}

// probeRuntime reports whether the runtime answers a read and a write. An error, as of a full disk, is an answer.
func (a *Agent) probeRuntime(ctx context.Context, w *worker.Worker) bool {
	unavailable := func(message string) {
		a.conditions.set(runtimeUnavailable, message)
		w.SetRuntimeFault(sickness.Runtime)
	}
	switch err := probe(ctx, a.probeRead, func() { unavailable(exec.ErrUnavailable.Error()) }); {
	case ctx.Err() != nil:
		return false
	case unanswered(err):
		unavailable(err.Error())
		return false
	case err != nil:
		a.cfg.Log.LogAttrs(ctx, slog.LevelDebug, "reading the free disk space of containers and images failed, will retry", slog.Any("err", err))
	}
	a.conditions.clear(runtimeUnavailable)
	return !unanswered(probe(ctx, a.cfg.Runtime.ProbeWrite, func() { w.SetRuntimeFault(sickness.Disk) }))
}

func unanswered(err error) bool {
	return exec.Unavailable(err) || errors.Is(err, context.DeadlineExceeded)
}

// probe returns the result of work. It calls slow if that takes longer than slowProbe.
func probe(ctx context.Context, work func(context.Context) error, slow func()) error {
	ctx, stop := context.WithTimeout(ctx, probeTimeout)
	defer stop()
	result := make(chan error, 1)
	go func() { result <- work(ctx) }()
	select {
	case err := <-result:
		return err
	case <-time.After(slowProbe):
		slow()
		return <-result
	}
}

func (a *Agent) probeRead(ctx context.Context) error {
	if disk, ok := a.cfg.Runtime.(diskUsageReporter); ok {
		return a.probeDisk(ctx, disk)
	}
	_, err := a.cfg.Runtime.Describe(ctx)
	return err
}

// probeDisk sets or clears the condition for a disk with little free space.
func (a *Agent) probeDisk(ctx context.Context, disk diskUsageReporter) error {
	free, total, err := disk.DiskUsage(ctx)
	if err != nil {
		return err
	}
	freeFiles, files, err := disk.FileUsage(ctx)
	if err != nil {
		return err
	}
	const kind = modelv1.NodeConditionType_NODE_CONDITION_TYPE_DISK_PRESSURE
	low, few := min(total/lowDiskShare, lowDisk), min(files/lowDiskShare, lowFiles)
	under := slices.ContainsFunc(a.Conditions(), func(c *modelv1.NodeCondition) bool { return c.GetType() == kind })
	switch {
	case !under && free < low:
		a.conditions.set(kind, fmt.Sprintf("the disk of containers and images has %s free of %s; new tasks need %s",
			units.BytesSize(float64(free)), units.BytesSize(float64(total)), units.BytesSize(float64(2*low))))
	case !under && freeFiles < few:
		a.conditions.set(kind, fmt.Sprintf("the disk of containers and images has %d free inodes of %d; new tasks need %d", freeFiles, files, 2*few))
	case under && free >= 2*low && freeFiles >= 2*few:
		a.conditions.clear(kind)
	}
	return nil
}
