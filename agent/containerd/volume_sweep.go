package containerd

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"syscall"
	"time"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/agent/snapshot"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/wait"
)

const (
	// snapshotSweepInterval is the time after which a failed deletion of a snapshot is repeated.
	snapshotSweepInterval = 10 * time.Minute
	// snapshotDiskInterval is the time between two looks at the disks with snapshots.
	snapshotDiskInterval = 2 * time.Second
)

// releaseSnapshots makes Run delete the snapshots of a task. That can take long, so the end of the task does not wait for it.
func (r *Runtime) releaseSnapshots(ctx context.Context, task id.ID) {
	if !r.claims.Has(task) {
		return
	}
	if populated, _ := isPopulated(r.processDir(task)); populated { // its program would save a part of the files
		return
	}
	if err := r.claims.Release(task); err != nil {
		r.cfg.Log.WarnContext(ctx, "releasing the snapshots of a task failed, will retry when it is removed", slog.Any("err", err))
	}
	wait.Notify(r.released)
}

// keepSweepingSnapshots deletes released snapshots, and those from before a reboot, until ctx ends.
func (r *Runtime) keepSweepingSnapshots(ctx context.Context) {
	for {
		if err := r.sweepSnapshots(); err != nil {
			r.cfg.Log.WarnContext(ctx, "deleting the snapshot of a volume failed, will retry", slog.Any("err", err))
		}
		select {
		case <-ctx.Done():
			return
		case <-r.released:
		case <-time.After(snapshotSweepInterval):
		}
	}
}

func (r *Runtime) sweepSnapshots() error {
	if r.cfg.Volumes == nil {
		return nil
	}
	names, err := r.cfg.Volumes.Names()
	for _, name := range names {
		err = errors.Join(err, r.claims.Sweep(r.cfg.Volumes.SnapshotsDir(name)))
	}
	return err
}

// watchSnapshotDisks kills the tasks whose snapshots are on a disk that is about to be full, until ctx ends.
func (r *Runtime) watchSnapshotDisks(ctx context.Context) {
	watchClaims(ctx, r.claims, r.claimed, func(dir string, task id.ID) {
		if r.programRuns(task) && snapshot.IsDiskCritical(dir) {
			r.killForSpace(ctx, task)
		}
	})
}

// watchClaims calls check for each claim in every snapshotDiskInterval, until ctx ends. Without claims, it sleeps until claimed
// gets a value, so that it does not wake an idle node.
func watchClaims(ctx context.Context, claims snapshot.Claims, claimed <-chan struct{}, check func(dir string, task id.ID)) {
	for wait.Sleep(ctx, snapshotDiskInterval) {
		all, err := claims.All() // sweepSnapshots reports a failure
		for dir, task := range all {
			check(dir, task)
		}
		if len(all) == 0 && err == nil {
			select {
			case <-claimed:
			case <-ctx.Done():
			}
		}
	}
}

func (r *Runtime) killForSpace(ctx context.Context, task id.ID) {
	r.cfg.Log.WarnContext(ctx, "the disk with the snapshot of a volume is almost full, killing its task", slog.String("task", task.String()))
	ctx, stop := context.WithTimeout(ctx, endTimeout)
	defer stop()
	reason := fmt.Sprintf("killed to delete its snapshot, because less than %d %% of the disk were free: free some space", snapshot.CriticalPercent)
	_ = r.Task(exec.Spec{Task: task}).SaveHealth(ctx, exec.HealthState{Unhealthy: reason}) // a full disk can refuse the reason
	signalCgroup(r.processDir(task), syscall.SIGKILL)
}
