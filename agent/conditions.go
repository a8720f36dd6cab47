package agent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	units "github.com/docker/go-units"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/agent/session"
	"github.com/skep-project/skep/internal/wait"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	// probeInterval is how often the agent checks the container runtime and its disk.
	probeInterval = 15 * time.Second
	// unavailableInterval replaces probeInterval while the runtime does not answer. The leader stores a condition that lasts
	// for 10 seconds, so a runtime that starts together with the daemon must be noticed before.
	unavailableInterval = time.Second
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

// conditions holds the node's conditions and sends each change to the managers. The zero
// value is an empty list.
type conditions struct {
	mu      sync.Mutex // guards the fields below; held for memory only
	list    []*modelv1.NodeCondition
	session *session.Client // nil while the agent does not run
}

// set adds a condition, or changes its message.
func (c *conditions) set(kind modelv1.NodeConditionType, message string) {
	c.change(kind, &modelv1.NodeCondition{Type: kind, Message: message, Since: time.Now().UnixNano()})
}

// clear removes a condition.
func (c *conditions) clear(kind modelv1.NodeConditionType) { c.change(kind, nil) }

func (c *conditions) change(kind modelv1.NodeConditionType, next *modelv1.NodeCondition) {
	c.mu.Lock()
	defer c.mu.Unlock()
	at := slices.IndexFunc(c.list, func(o *modelv1.NodeCondition) bool { return o.GetType() == kind })
	var list []*modelv1.NodeCondition
	switch {
	case at < 0 && next == nil, at >= 0 && next != nil && c.list[at].GetMessage() == next.GetMessage():
		return
	case at < 0:
		list = slices.Clone(c.list)
	default:
		list = slices.Concat(c.list[:at], c.list[at+1:])
	}
	if next != nil {
		if at >= 0 {
			next.Since = c.list[at].GetSince()
		}
		list = append(list, next)
		slices.SortFunc(list, func(a, b *modelv1.NodeCondition) int { return cmp.Compare(a.GetType(), b.GetType()) })
	}
	c.list = list // a copy, because sessions and callers hold the old list
	if c.session != nil {
		c.session.SetConditions(c.list)
	}
}

// reset removes all conditions before the agent runs.
func (c *conditions) reset() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.list = nil
}

// sendTo sends the conditions and their changes through client from now on. A nil client stops
// that.
func (c *conditions) sendTo(client *session.Client) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.session = client
	if client != nil {
		client.SetConditions(c.list)
	}
}

// Conditions returns the conditions that keep new tasks from this node, ordered by type.
// Their times use this host's clock. The caller must not change the list.
func (a *Agent) Conditions() []*modelv1.NodeCondition {
	a.conditions.mu.Lock()
	defer a.conditions.mu.Unlock()
	return a.conditions.list
}

// onJournal sets or clears the condition for a journal that cannot be written.
func (a *Agent) onJournal(err error) {
	const kind = modelv1.NodeConditionType_NODE_CONDITION_TYPE_JOURNAL_UNWRITABLE
	if err == nil {
		a.conditions.clear(kind)
		return
	}
	a.conditions.set(kind, err.Error())
}

// watchRuntime updates the conditions of the container runtime and its disk until ctx
// ends.
func (a *Agent) watchRuntime(ctx context.Context) {
	for {
		next := probeInterval
		if !a.probeRuntime(ctx) {
			next = unavailableInterval
		}
		if !wait.Sleep(ctx, next) {
			return
		}
	}
}

// probeRuntime checks once whether the runtime answers and its disk has free space. It returns false if the runtime
// does not answer.
func (a *Agent) probeRuntime(ctx context.Context) bool {
	const kind = modelv1.NodeConditionType_NODE_CONDITION_TYPE_RUNTIME_UNAVAILABLE
	probe, stop := context.WithTimeout(ctx, describeTimeout)
	defer stop()
	var err error
	if disk, ok := a.cfg.Runtime.(diskUsageReporter); ok {
		err = a.probeDisk(probe, disk)
	} else {
		_, err = a.cfg.Runtime.Describe(probe)
	}
	switch {
	case ctx.Err() != nil:
	case exec.Unavailable(err) || errors.Is(err, context.DeadlineExceeded):
		a.conditions.set(kind, err.Error())
		return false
	default:
		a.conditions.clear(kind)
		if err != nil {
			a.cfg.Log.LogAttrs(ctx, slog.LevelDebug, "reading the free disk space of containers and images failed, will retry", slog.Any("err", err))
		}
	}
	return true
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
