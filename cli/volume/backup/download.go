package backup

import (
	"context"
	"crypto/sha256"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/skep-project/skep/internal/backupspec"
	"github.com/skep-project/skep/internal/volumespec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A download is the new volume that a job fills from a backup. Its name follows from the command, so a repeated restore finds its
// files, and no other restore touches them.

// jobName depends only on the volumes, so that one job at a time downloads them.
func (r *restore) jobName() string {
	names := strings.Join(slices.Sorted(slices.Values(r.volumes)), " ") + "/" + r.as
	return fmt.Sprintf("%s%s%.4x", r.name, backupspec.DownloadInfix, sha256.Sum256([]byte(names)))
}

// downloadName returns the name of the download of a volume. After the infix, it has the short id of the backup.
func (r *restore) downloadName(volume string) string {
	hash := sha256.Sum256(slices.Concat([]byte(r.jobName()+r.backup.ID), r.node.GetId()))
	return fmt.Sprintf("%s%s%08s%.4x", r.newName(volume), backupspec.DownloadInfix, shortID(r.backup), hash)
}

// onTarget returns the constraints for the jobs of a restore. The operator has chosen their node, which can be outside of the constraints
// of the scheduled job, for example if those name a lost host.
func (r *restore) onTarget() []string { return []string{onNode(r.node.GetId())} }

// startDownload creates the job in place of an earlier one, and returns its id. It trusts no earlier job: the new one keeps the files
// that are right, and verifies them.
func (r *restore) startDownload(ctx context.Context) (job string, err error) {
	if earlier := r.jobNamed(r.jobName()); earlier != nil {
		r.removeJob(ctx, idOf(earlier))
	}
	job, _, err = r.createJob(ctx, jobSpec(r.jobName()), r.downloadTemplate()) // it would warn that the lost node does not answer
	return job, err
}

func (r *restore) downloadTemplate() *modelv1.TaskTemplate {
	var mounts []*modelv1.Mount
	for _, volume := range r.volumes {
		m := volumeMount(r.downloadName(volume), volume)
		m.VolumeNocopy, m.VolumeOptions = true, map[string]string{volumespec.PinOption: "true"}
		mounts = append(mounts, m)
	}
	t := r.template(backupspec.Task{Action: backupspec.Restore, Backup: r.backup.ID}, r.onTarget(), mounts)
	for _, x := range r.backup.HighIDs { // a user namespace maps only the high ids that its container names
		t.Container.Groups = append(t.Container.Groups, strconv.FormatUint(uint64(x), 10))
	}
	return t
}
