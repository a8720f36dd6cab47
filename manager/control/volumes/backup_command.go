package volumes

import (
	"slices"
	"sync"

	"github.com/skep-project/skep/internal/backupspec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A CommandChecker checks the commands of the backup jobs in a snapshot. Use one for all jobs of a request.
type CommandChecker struct {
	snap *store.Snapshot
	// writers reads all services on the first call. Few jobs need it.
	writers func() map[string]Writer
}

// NewCommandChecker returns a checker for the jobs in snap.
func NewCommandChecker(snap *store.Snapshot) CommandChecker {
	return CommandChecker{snap, sync.OnceValue(func() map[string]Writer { return Writers(snap) })}
}

// WronglySaved returns the volumes for which a revision of a backup job runs the command of another volume, sorted. The command then
// prints the same files for both. Version 0.3.0 gave the command of a job to each volume that joined the job.
//
// The result omits the volume for which the command was written, if that is known. It also omits volumes of different tasks,
// because each command runs in the container that writes to its volume.
func (c CommandChecker) WronglySaved(job *modelv1.Service, revision uint64) (names []string) {
	t := c.snap.Revision(id.Of(job.GetId()), revision).GetTemplate()
	task := backupspec.TaskOf(t)
	if task.Action != backupspec.Save {
		return nil
	}
	for _, m := range t.GetContainer().GetMounts() {
		name := m.GetSource()
		others := backupspec.SameCommand(t, name)
		if len(others) == 0 || backupspec.IsFirstVolume(task.Repository, name) {
			continue
		}
		if slices.ContainsFunc(others, func(other string) bool { return mayShareWriter(c.writers(), name, other) }) {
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
