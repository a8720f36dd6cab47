package servicespec

import (
	"slices"

	"github.com/skep-project/skep/internal/placeholder"
	"github.com/skep-project/skep/internal/volumespec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// snapshots validates the mounts with a snapshot, and makes them read-only. The caller must own mounts.
func (f *findings) snapshots(mounts []*modelv1.Mount, spec *modelv1.ServiceSpec) {
	uses := make(map[string]int)
	for _, m := range mounts {
		uses[m.GetSource()]++
	}
	for _, m := range mounts {
		if !volumespec.IsSnapshot(m) {
			continue
		}
		m.ReadOnly = true
		at := "mount at " + m.GetTarget()
		f.AddError(at, volumespec.ValidateSnapshot(m))
		f.Check(spec.GetReplicatedJob() != nil, "%s: volume-snapshot needs --mode replicated-job", at)
		f.Check(uses[m.GetSource()] == 1, "%s: a job with a snapshot of volume %.60s can mount it only once", at, m.GetSource())
		_, err := placeholder.VolumeName(m, &modelv1.Service{Spec: spec}, 1)
		f.AddError(at+": the name of a pinned volume can contain .Service and .Task.Slot", err)
	}
}

// KeepSnapshots gives the mounts of next their stored snapshots, for clients that cannot express them. Otherwise a backup
// would read the live files. A mount keeps its snapshot if it has the same volume, or is read-only at the same target.
func KeepSnapshots(next, stored *modelv1.TaskTemplate) {
	mounts := stored.GetContainer().GetMounts()
	for _, m := range next.GetContainer().GetMounts() {
		i := slices.IndexFunc(mounts, func(old *modelv1.Mount) bool { return old.GetSource() == m.GetSource() })
		if i < 0 && m.GetReadOnly() {
			i = slices.IndexFunc(mounts, func(old *modelv1.Mount) bool { return old.GetTarget() == m.GetTarget() })
		}
		if i >= 0 && volumespec.IsSnapshot(mounts[i]) && volumespec.IsNamedVolume(m) {
			m.VolumeSnapshot, m.ReadOnly, m.VolumeOptions = mounts[i].GetVolumeSnapshot(), true, volumespec.DriverOptions(m)
		}
	}
}
