package backup

import (
	"context"
	"crypto/sha256"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/internal/backupspec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/volumespec"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A download is the job that fills new volumes from a backup. It is all that an unfinished restore leaves in the swarm.
type download struct {
	// job is the id of the job, or "" until it exists.
	job string
	// sources has the new volumes, by their names in the backup.
	sources map[string]string
}

// jobName depends only on the volumes, so that they have one download at a time.
func (r *restore) jobName() string {
	names := strings.Join(slices.Sorted(slices.Values(r.volumes)), " ") + "/" + r.as
	return fmt.Sprintf("%s%s%.4x", r.name, backupspec.DownloadInfix, sha256.Sum256([]byte(names)))
}

// earlierJob returns the download that an earlier command has left for the volumes, or nil.
func (r *restore) earlierJob() *controlv1.ServiceView { return r.jobNamed(r.jobName()) }

// supersededJobs returns the earlier downloads for any of the volumes that r does not continue. A volume has only one, so that none
// outlasts a later restore.
func (r *restore) supersededJobs() (jobs []*controlv1.ServiceView) {
	for _, job := range r.jobs {
		downloads := backupspec.Downloads(job.GetTemplate())
		overlaps := slices.ContainsFunc(r.volumes, func(volume string) bool { return downloads[r.newName(volume)] != "" })
		if overlaps && !r.continues(job) {
			jobs = append(jobs, job)
		}
	}
	return jobs
}

// onTarget returns the constraints for the jobs of a restore. The operator has chosen their node, which can be outside of the constraints
// of the scheduled job, for example if those name a lost host.
func (r *restore) onTarget() []string { return []string{onNode(r.node.GetId())} }

func (r *restore) hasSameNode(job *controlv1.ServiceView) bool {
	return slices.Contains(job.GetTemplate().GetPlacement().GetConstraints(), onNode(r.node.GetId()))
}

func (r *restore) newDownload() download {
	d, suffix := download{sources: map[string]string{}}, backupspec.DownloadInfix+id.New().Short()
	for _, volume := range r.volumes {
		d.sources[volume] = r.newName(volume) + suffix
	}
	return d
}

// continues reports whether an earlier job, which can be nil, has the volumes, the backup and the node of r.
func (r *restore) continues(job *controlv1.ServiceView) bool {
	return nameOf(job) == r.jobName() && backupspec.TaskOf(job.GetTemplate()).Backup == r.backup.ID && r.hasSameNode(job)
}

// startDownload starts a run of the job. It trusts no earlier run: a new one keeps the files that are right, and verifies them.
func (r *restore) startDownload(ctx context.Context) (d download, err error) {
	earlier := r.earlierJob()
	resumable, err := r.isResumable(ctx, earlier)
	if err != nil {
		return d, err
	}
	stale := r.supersededJobs()
	if earlier != nil && !resumable && !slices.Contains(stale, earlier) {
		stale = append(stale, earlier)
	}
	for _, job := range stale {
		r.discard(ctx, job)
	}
	if resumable {
		d = download{idOf(earlier), sourcesOf(earlier.GetTemplate())}
		r.api.Streams().Info("Continuing with job %s.", nameOf(earlier))
		err = r.startRun(ctx, d.job, func(v *controlv1.ServiceView) error {
			t := r.downloadTemplate(d)
			v.Service.Spec, v.Template.Secrets, v.Template.Container.Args = jobSpec(r.jobName()), t.GetSecrets(), t.GetContainer().GetArgs()
			return nil
		})
	} else {
		d = r.newDownload()
		d.job, _, err = r.createJob(ctx, jobSpec(r.jobName()), r.downloadTemplate(d)) // it would warn that the lost node does not answer
	}
	return d, err
}

// isResumable reports whether job downloads the wanted backup, and all its volumes are still pinned under their names.
func (r *restore) isResumable(ctx context.Context, job *controlv1.ServiceView) (bool, error) {
	sources := sourcesOf(job.GetTemplate())
	if !r.continues(job) || len(sources) != len(r.volumes) || slices.ContainsFunc(r.volumes, func(v string) bool { return sources[v] == "" }) {
		return false, nil
	}
	for _, source := range sources {
		resp, err := conn.ReadForChange(ctx, r.api, controlv1.ControlClient.GetVolume, &controlv1.GetVolumeRequest{Ref: source})
		if err != nil && !errdefs.IsNotFound(err) {
			return false, err
		}
		if !resp.GetVolume().GetPinned() {
			return false, nil
		}
	}
	return true, nil
}

func (r *restore) downloadTemplate(d download) *modelv1.TaskTemplate {
	var mounts []*modelv1.Mount
	for _, volume := range r.volumes {
		m := volumeMount(d.sources[volume], volume)
		m.VolumeNocopy, m.VolumeOptions = true, map[string]string{volumespec.PinOption: "true"}
		mounts = append(mounts, m)
	}
	t := r.template(backupspec.Task{Action: backupspec.Restore, Backup: r.backup.ID}, r.onTarget(), mounts)
	for _, x := range r.backup.HighIDs { // a user namespace maps only the high ids that its container names
		t.Container.Groups = append(t.Container.Groups, strconv.FormatUint(uint64(x), 10))
	}
	return t
}

// discard removes an unfinished download with its volumes, whose space the next one can need.
func (r *restore) discard(ctx context.Context, job *controlv1.ServiceView) {
	r.api.Streams().Info("Removing the earlier job %s.", nameOf(job))
	r.removeJob(ctx, idOf(job))
	for _, volume := range backupspec.Downloads(job.GetTemplate()) {
		if err := r.removeVolume(ctx, volume); err != nil {
			r.api.Streams().Warn(fmt.Sprintf("its volume is left (%v); delete it later with \"ctl volume rm %s\", or unpin it if its node is lost", err, volume))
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
