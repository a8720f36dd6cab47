package volumes

import (
	"slices"

	"github.com/skep-project/skep/internal/backupspec"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// WronglySaved returns the volumes for which a revision of a backup job runs the command of another volume, sorted. The command then
// prints the same files for both. Version 0.3.0 gave the command of a job to each volume that joined the job.
//
// The result omits the volume for which the command was written, if that is known. It also omits volumes of different tasks,
// because each command runs in the container that writes to its volume.
func WronglySaved(snap *store.Snapshot, job *modelv1.Service, revision uint64) (names []string) {
	t := snap.Revision(idOf(job.GetId()), revision).GetTemplate()
	task := backupspec.TaskOf(t)
	if task.Action != backupspec.Save {
		return nil
	}
	var writers map[string]Writer
	for _, m := range t.GetContainer().GetMounts() {
		name := m.GetSource()
		others := backupspec.SameCommand(t, name)
		if len(others) == 0 || backupspec.IsFirstVolume(task.Repository, name) {
			continue
		}
		if writers == nil { // it reads all services, and few jobs need it
			writers = Writers(snap)
		}
		if slices.ContainsFunc(others, func(other string) bool { return mayShareWriter(writers, name, other) }) {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

// mayShareWriter reports whether one task writes to both volumes, or the writer of one is unknown.
func mayShareWriter(writers map[string]Writer, a, b string) bool {
	ofA, ofB := writers[a].Volumes, writers[b].Volumes
	return len(ofA) == 0 || len(ofB) == 0 || slices.Contains(ofA, b) || slices.Contains(ofB, a)
}
