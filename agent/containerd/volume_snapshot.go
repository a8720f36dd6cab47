package containerd

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/containerd/containerd/v2/core/containers"
	"github.com/containerd/containerd/v2/pkg/oci"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/agent/snapshot"
	"github.com/skep-project/skep/agent/userns"
	"github.com/skep-project/skep/internal/containerspec"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/internal/volumespec"
	"github.com/skep-project/skep/internal/wait"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A volumeSnapshot is the snapshot for one mount. It has nothing to do with containerd's snapshots of images.
type volumeSnapshot struct {
	*modelv1.VolumeSnapshot
	volume string
	// data is the directory of the volume, and dir that of the copy, if the method makes one.
	data, dir string
}

// A snapshotRun takes all snapshots of a task.
type snapshotRun struct {
	*controller
	ids    snapshot.HighIDs
	report volumespec.SnapshotReport
}

// snapshotVolumes takes the snapshots of a task, unless an earlier attempt has finished them. Without such mounts, it returns
// the zero report. A failure rejects the task, because each further attempt would pause the writers again.
func (c *controller) snapshotVolumes(ctx context.Context, tmpl *modelv1.TaskTemplate) (none volumespec.SnapshotReport, err error) {
	if !slices.ContainsFunc(tmpl.GetContainer().GetMounts(), volumespec.IsSnapshot) {
		return none, nil
	}
	if report, finished := c.claims.Report(c.spec.Task); finished {
		return report, nil
	}
	if c.spec.HasTeam() { // a copy takes memory outside of the team's limits
		leave, err := c.locks.Lock(ctx, "snapshots "+c.spec.Team().GetName())
		if err != nil {
			return none, err
		}
		defer leave()
	}
	c.releaseSnapshots(ctx, c.spec.Task)
	run := snapshotRun{controller: c, report: volumespec.SnapshotReport{Time: time.Now().UTC(), Data: map[string]string{}}}
	if c.spec.History != nil {
		run.report.History = c.spec.History().String()
	}
	if err := run.takeAll(ctx, tmpl); err != nil {
		c.releaseSnapshots(ctx, c.spec.Task)
		// Only the text, because withImage repeats a creation after some kinds of errors.
		return none, cmp.Or(ctx.Err(), taskstate.Reject(errors.New(err.Error())))
	}
	return run.report, nil
}

func (r *snapshotRun) takeAll(ctx context.Context, tmpl *modelv1.TaskTemplate) error {
	var frozen []volumeSnapshot
	for i, m := range tmpl.GetContainer().GetMounts() {
		if !volumespec.IsSnapshot(m) {
			continue
		}
		s, err := r.begin(ctx, i, m)
		if err != nil {
			return err
		}
		switch s.GetMethod() {
		case volumespec.SnapshotFreeze:
			frozen = append(frozen, s)
		case volumespec.SnapshotCommand:
			if err = r.takeByCommand(ctx, s); err == nil {
				err = r.reportArchive(s, m.GetTarget())
			}
		case volumespec.SnapshotNone:
			err = r.ids.AddDir(ctx, s.data)
		default:
			err = fmt.Errorf("method %v is not supported by this version", s.GetMethod())
		}
		if err != nil {
			return fmt.Errorf("snapshot of %s: %w", s.volume, err)
		}
	}
	if err := r.takeFrozen(ctx, frozen); err != nil {
		return fmt.Errorf("snapshot of %s: %w", strings.Join(volumesOf(frozen), ", "), err)
	}
	var fit bool
	if r.report.HighIDs, fit = r.ids.List(); !fit && containerspec.HasUserNamespace(tmpl) {
		return fmt.Errorf("the files of the snapshot name more than %d users and groups above %d, and a user namespace cannot map so many; %s",
			userns.MaxHighIDs, userns.LowIDs-1, useHostUsers)
	}
	return r.claims.Complete(r.spec.Task, r.report)
}

// reportArchive records whether the output of a command resembles its volume. The task decides what follows from that.
func (r *snapshotRun) reportArchive(s volumeSnapshot, target string) error {
	resembles, err := snapshot.Resembles(s.dir, s.data)
	if err != nil {
		return fmt.Errorf("compare the archive with the volume: %w", err)
	}
	if !resembles {
		r.report.Mismatched = append(r.report.Mismatched, target)
	}
	return nil
}

// begin attaches the volume of the mount with index i, and creates the directory for its copy.
func (r *snapshotRun) begin(ctx context.Context, i int, m *modelv1.Mount) (s volumeSnapshot, err error) {
	v, err := r.attachVolume(ctx, m, true)
	s = volumeSnapshot{VolumeSnapshot: m.GetVolumeSnapshot(), volume: v.Name, data: v.dir}
	if v.Pin != nil { // the attachment has compared this id with the one beside the data
		r.report.Data[m.GetTarget()] = v.Pin.ID.String()
	}
	if err != nil || !isCopied(m) {
		return s, err
	}
	parent := r.cfg.Volumes.SnapshotsDir(v.Name)
	_ = r.claims.Sweep(parent) // frees the space of the last run now; sweepSnapshots reports a failure
	defer wait.Notify(r.claimed)
	if s.dir, err = r.claims.Create(r.spec.Task, i, parent); err != nil {
		return s, fmt.Errorf("snapshot of %s: %w", v.Name, err)
	}
	return s, nil
}

// isCopied reports whether a mount shows a copy of its volume.
func isCopied(m *modelv1.Mount) bool {
	return volumespec.IsSnapshot(m) && m.GetVolumeSnapshot().GetMethod() != volumespec.SnapshotNone
}

// copyDir returns the directory with the copy of a volume for the mount with index i.
func (c *controller) copyDir(i int, v exec.Volume) (string, error) {
	dir, err := c.claims.Dir(c.spec.Task, i)
	if err != nil {
		return "", taskstate.Reject(fmt.Errorf("snapshot of %s: it is lost, as after a reboot; run the job again: %w", v.Name, err))
	}
	return dir, nil
}

// volumesOf returns the sorted names of the volumes, each once.
func volumesOf(snapshots []volumeSnapshot) (names []string) {
	for _, s := range snapshots {
		names = append(names, s.volume)
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// withSnapshotReport gives a container with snapshots their report.
func withSnapshotReport(report volumespec.SnapshotReport) oci.SpecOpts {
	return func(ctx context.Context, cl oci.Client, container *containers.Container, s *oci.Spec) error {
		if report.Time.IsZero() {
			return nil
		}
		data, err := json.Marshal(report)
		if err != nil {
			return err
		}
		return oci.WithEnv([]string{volumespec.SnapshotVariable + "=" + string(data)})(ctx, cl, container, s)
	}
}
