package containerd

import (
	"context"
	"log/slog"
	"time"

	"github.com/containerd/containerd/v2/client"
	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/id"
)

// recordExit stores a container's exit in its labels and then deletes its process. Several
// callers may report the same exit: the first one's is stored, and all get the stored
// one. If containerd cannot write the labels, recordExit keeps the process, which also holds
// the exit, until the next call. The container has no network after that.
func (r *Runtime) recordExit(ctx context.Context, c client.Container, end exec.Exit) (exec.Exit, error) {
	leave, err := r.locks.Lock(ctx, c.ID())
	if err != nil {
		return exec.Exit{}, err
	}
	defer leave()
	return r.recordExitLocked(ctx, c, end)
}

func (r *Runtime) recordExitLocked(ctx context.Context, c client.Container, end exec.Exit) (exec.Exit, error) {
	labels, err := c.Labels(ctx)
	if err != nil {
		return exec.Exit{}, r.wrapError("record exit of container "+c.ID(), err)
	}
	if known := exitOf(labels); known != nil {
		end = *known
	} else {
		end.Unhealthy, end.Hint = labels[labelUnhealthy], exitHint(labels, end.Code)
		addOOMKills(&end, oomKillsOf(ctx, c))
		if _, err := c.SetLabels(ctx, exitLabels(end)); err != nil {
			if !unwritable(ctx, err) {
				return exec.Exit{}, r.wrapError("store the exit of container "+c.ID(), err)
			}
			r.cfg.Log.WarnContext(ctx, "storing a container's exit failed, keeping its process", slog.String("container", c.ID()), slog.Any("err", err))
			if task, err := id.Parse(c.ID()); err == nil {
				r.releaseSnapshots(ctx, task) // they may be what fills the disk
			}
			return end, nil
		}
	}
	// The exit is stored. If the process cannot be deleted now, Remove deletes it later.
	if err := r.deleteProcess(ctx, c); err != nil && !exec.Unavailable(err) {
		r.cfg.Log.WarnContext(ctx, "deleting a container's ended process failed, will retry when the container is removed", slog.String("container", c.ID()), slog.Any("err", err))
	}
	if err := r.detach(ctx, c.ID()); err != nil {
		r.cfg.Log.WarnContext(ctx, "disconnecting an ended container failed, will retry when the container is removed", slog.Any("err", err))
	}
	r.releaseEnded(ctx, c.ID())
	return end, nil
}

// releaseEnded deletes the certificate of an ended container, whose name is the id of its task, and unmounts its volumes. The
// managers start the next task when they know the end, so the end of ctx does not interrupt it.
func (r *Runtime) releaseEnded(ctx context.Context, container string) {
	task, err := id.Parse(container)
	if err != nil {
		return
	}
	if err := r.detachIdentity(task); err != nil {
		r.cfg.Log.WarnContext(ctx, "deleting the certificate of an ended container failed, will retry when the container is removed", slog.Any("err", err))
	}
	r.releaseSnapshots(ctx, task)
	if r.cfg.Volumes == nil {
		return
	}
	ctx, stop := context.WithTimeout(context.WithoutCancel(ctx), endTimeout)
	defer stop()
	if err := r.cfg.Volumes.Unmount(ctx, task); err != nil {
		r.cfg.Log.WarnContext(ctx, "unmounting the volumes of an ended container failed, will retry when the container is removed", slog.String("container", container), slog.Any("err", err))
	}
}

// deleteProcess deletes the ended process of a container with its shim and its cgroup. It returns
// nil if there is no process. The end of ctx does not interrupt it: containerd would then forget the
// process, but its shim would run on.
func (r *Runtime) deleteProcess(ctx context.Context, c client.Container, opts ...client.ProcessDeleteOpts) error {
	ctx = context.WithoutCancel(ctx) // each call has a limit of its own, see withCallTimeout
	task, err := c.Task(ctx, nil)
	if err != nil {
		return ignoreNotFound(err)
	}
	_, err = task.Delete(ctx, opts...)
	return ignoreNotFound(err)
}

// oomKillsOf returns oomKills for the cgroup of a container.
func oomKillsOf(ctx context.Context, c client.Container) int {
	spec, err := c.Spec(ctx)
	if err != nil || spec.Linux == nil {
		return 0
	}
	return oomKills(cgroupRoot, spec.Linux.CgroupsPath)
}

// exitAt returns the exit of a stopped process.
func exitAt(s client.Status) exec.Exit {
	end := exec.Exit{Code: int32(s.ExitStatus)}
	if s.ExitTime.After(time.Unix(0, 0)) {
		end.At = s.ExitTime
	}
	return end
}

// unwritable reports whether err means that containerd answers but cannot write its
// database, for example on a full disk. err comes from a change of a container's labels.
// containerd has no error code for this case.
func unwritable(ctx context.Context, err error) bool {
	return ctx.Err() == nil && !exec.Unavailable(err) && !errdefs.IsNotFound(err)
}

func ignoreNotFound(err error) error {
	if errdefs.IsNotFound(err) {
		return nil
	}
	return err
}

// noTask reports whether an error of loading a task means that the container has no task.
func noTask(err error) bool { return errdefs.IsNotFound(err) }
