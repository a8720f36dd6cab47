package backupspec

import (
	"path"
	"slices"

	"github.com/skep-project/skep/internal/volumespec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// JobSuffix follows the name of a repository in that of its scheduled job.
const JobSuffix = "-backup"

// IsFirstVolume reports whether a repository has the name of a volume. Its job has then begun with that volume, so a command that
// the volume shares with others was written for it.
func IsFirstVolume(repository, volume string) bool { return path.Base(repository) == volume }

// SameCommand returns the other volumes of a template whose snapshots have the same command as that of volume.
func SameCommand(t *modelv1.TaskTemplate, volume string) (others []string) {
	mounts := t.GetContainer().GetMounts()
	at := slices.IndexFunc(mounts, func(m *modelv1.Mount) bool { return m.GetSource() == volume })
	if at < 0 || mounts[at].GetVolumeSnapshot().GetMethod() != volumespec.SnapshotCommand {
		return nil
	}
	for i, m := range mounts {
		if i != at && slices.Equal(m.GetVolumeSnapshot().GetCommand(), mounts[at].GetVolumeSnapshot().GetCommand()) {
			others = append(others, m.GetSource())
		}
	}
	return others
}
