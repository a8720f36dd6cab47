package backup

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/internal/backupspec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/servicemode"
	"github.com/skep-project/skep/internal/volumespec"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// downloadInfix and a random id follow the names of the repository and the volumes in those of a download.
const downloadInfix = "_restore-"

// A download is the job that fills new volumes from a backup. It is all that an unfinished restore leaves in the swarm.
type download struct {
	job string
	// sources has the new volumes, by their names in the backup.
	sources map[string]string
	// exists is true if an earlier command has created the job.
	exists bool
	// outdated are the downloads of the same volumes from other backups, or to other nodes.
	outdated []*controlv1.ServiceView
}

// planDownload returns the download to continue, or a new one. An unfinished one never decides which backup is restored.
func (r *restore) planDownload() download {
	suffix := downloadInfix + id.New().Short()
	d := download{job: r.name + suffix, sources: map[string]string{}}
	for _, volume := range r.volumes {
		d.sources[volume] = r.newName(volume) + suffix
	}
	for _, v := range r.jobs {
		switch t := v.GetTemplate(); {
		case !r.fillsSameVolumes(v):
		case backupspec.TaskOf(t).Backup == r.backup.ID && slices.Contains(t.GetPlacement().GetConstraints(), onNode(r.node.GetId())):
			d.job, d.sources, d.exists = nameOf(v), sourcesOf(t), true
		default:
			d.outdated = append(d.outdated, v)
		}
	}
	return d
}

// fillsSameVolumes reports whether a job is a download for the volumes of r.
func (r *restore) fillsSameVolumes(job *controlv1.ServiceView) bool {
	random, isDownload := strings.CutPrefix(nameOf(job), r.name+downloadInfix)
	sources := sourcesOf(job.GetTemplate())
	differs := func(volume string) bool { return sources[volume] != r.newName(volume)+downloadInfix+random }
	return isDownload && len(sources) == len(r.volumes) && !slices.ContainsFunc(r.volumes, differs)
}

// download returns when the volumes of d are complete.
func (r *restore) download(ctx context.Context, d download) error {
	for _, job := range d.outdated {
		r.discard(ctx, job)
	}
	complete, err := r.startDownload(ctx, d)
	if err != nil || complete {
		return err
	}
	_, err = r.awaitRun(ctx, d.job, "restore "+strings.Join(r.volumes, ", "))
	r.api.Waiting("job %s; the same command continues the restore", d.job)
	return err
}

func (r *restore) startDownload(ctx context.Context, d download) (complete bool, err error) {
	t := r.downloadTemplate(d)
	if !d.exists {
		_, err := r.createJob(ctx, jobSpec(d.job), t) // it would warn that the lost node does not answer
		return false, err
	}
	job, err := r.getJob(ctx, d.job)
	if err != nil {
		return false, err
	}
	r.api.Streams().Info("Continuing with job %s.", d.job)
	if run := servicemode.LastRun(job.GetService()); run.GetEndedAt() == 0 || run.GetState() == modelv1.JobRunState_JOB_RUN_STATE_COMPLETED {
		return run.GetEndedAt() != 0, nil
	}
	return false, r.startRun(ctx, d.job, func(v *controlv1.ServiceView) {
		v.Template.Secrets, v.Template.Container.Args = t.GetSecrets(), t.GetContainer().GetArgs()
	})
}

func (r *restore) downloadTemplate(d download) *modelv1.TaskTemplate {
	var mounts []*modelv1.Mount
	for _, volume := range r.volumes {
		m := volumeMount(d.sources[volume], volume)
		m.VolumeNocopy, m.VolumeOptions = true, map[string]string{volumespec.PinOption: "true"}
		mounts = append(mounts, m)
	}
	t := r.template(backupspec.Task{Action: backupspec.Restore, Backup: r.backup.ID}, r.node.GetId(), mounts)
	for _, x := range r.backup.HighIDs { // a container with private users has only the high ids that it names
		t.Container.Groups = append(t.Container.Groups, strconv.FormatUint(uint64(x), 10))
	}
	return t
}

// discard removes an unfinished download with its volumes, whose space the next one can need.
func (r *restore) discard(ctx context.Context, job *controlv1.ServiceView) {
	r.api.Streams().Info("Removing the unfinished job %s.", nameOf(job))
	r.removeJob(ctx, nameOf(job))
	for _, volume := range sourcesOf(job.GetTemplate()) {
		if err := r.removeVolume(ctx, volume); err != nil {
			r.api.Streams().Warn(fmt.Sprintf("its volume is left (%v); delete it with: ctl volume rm %s", err, volume))
		}
	}
}

// removeVolume waits a moment for the end of the task that has the volume.
func (r *restore) removeVolume(ctx context.Context, name string) error {
	ctx, stop := context.WithTimeout(ctx, cleanupTimeout)
	defer stop()
	for {
		_, err := conn.Change(ctx, r.api, controlv1.ControlClient.RemoveVolume, &controlv1.RemoveVolumeRequest{RequestId: conn.RequestID(), Ref: name})
		if errdefs.IsNotFound(err) {
			return nil
		}
		if !errdefs.IsFailedPrecondition(err) || r.api.Pause(ctx) != nil {
			return err
		}
	}
}
