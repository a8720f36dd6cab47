package swarmcheck

import (
	"slices"
	"strings"
	"time"

	"github.com/skep-project/skep/internal/backupspec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/control/volumes"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func volumeBackups(snap *store.Snapshot) (found weaknesses) {
	backups := volumes.Backups(snap)
	for name, writer := range volumes.Writers(snap) {
		switch b := backups[name]; {
		case b == nil:
			create := createBackupCommand(snap, writer, backups)
			found = append(found, weakness(name, "service "+writer.Service+" writes to it, and no job backs it up", create...)...)
		case b.Age == nil && !b.GetOverdue():
			found = append(found, backupWeakness(name, b)...)
		}
	}
	return found
}

// createBackupCommand returns the command that backs up the volumes of a writer. If one of them has a job, the others join that job.
func createBackupCommand(snap *store.Snapshot, writer volumes.Writer, backups map[string]*controlv1.VolumeBackup) []string {
	missing := slices.DeleteFunc(slices.Clone(writer.Volumes), func(name string) bool { return backups[name] != nil })
	for _, name := range writer.Volumes {
		if repository := repositoryName(snap, snap.ServiceByName(backups[name].GetJob())); repository != "" {
			return command("ctl volume backup create --name", append([]string{repository}, missing...))
		}
	}
	return command("ctl volume backup create --repository REPOSITORY --login SECRET --key-file FILE", writer.Volumes)
}

// repositoryName returns the value of --name with which "ctl volume backup create" changes a job, or "". job can be nil.
func repositoryName(snap *store.Snapshot, job *modelv1.Service) string {
	name, hasSuffix := strings.CutSuffix(job.GetSpec().GetName(), backupspec.JobSuffix)
	x, _ := id.FromBytes(job.GetId())
	if !hasSuffix || !backupspec.HasImage(snap.Revision(x, job.GetTarget()).GetTemplate()) {
		return ""
	}
	return name
}

// wronglySavedVolumes finds the volumes in whose place a job saves the files of another one. It also finds those that have a second,
// sound job, because a restore can choose either.
func wronglySavedVolumes(snap *store.Snapshot) (found weaknesses) {
	commands := volumes.NewCommandChecker(snap)
	for job := range snap.Services() {
		names := commands.WronglySaved(job, job.GetTarget())
		if len(names) == 0 || job.GetRemoving() {
			continue
		}
		var repair []string
		if repository := repositoryName(snap, job); repository != "" {
			repair = command("ctl volume backup create --snapshot freeze --name", append([]string{repository}, names...))
		}
		detail := "job " + job.GetSpec().GetName() + " runs the same command for this volume and another, so the backups can have the files of that other volume"
		x, _ := id.FromBytes(job.GetId())
		t := snap.Revision(x, job.GetTarget()).GetTemplate()
		isFirst := func(name string) bool { return backupspec.IsFirstVolume(backupspec.TaskOf(t).Repository, name) }
		for _, name := range names {
			advice := ""
			if len(repair) > 0 && !slices.ContainsFunc(backupspec.SameCommand(t, name), isFirst) {
				advice = "; in the repair, leave out the volume for which the command was written"
			}
			found = append(found, weakness(name, detail+advice, repair...)...)
		}
	}
	return found
}

func overdueVolumeBackups(snap *store.Snapshot) weaknesses {
	found, backups := wronglySavedVolumes(snap), volumes.Backups(snap)
	for name, b := range volumes.Bypassed(snap) {
		if backups[name] != nil {
			found = append(found, weakness(name, b.String()+", which job "+backups[name].GetJob()+" saves", command("ctl explain", []string{b.Service})...)...)
		}
	}
	for _, w := range found {
		delete(backups, w.GetObject())
	}
	for name := range volumes.Writers(snap) {
		switch b := backups[name]; {
		case !b.GetOverdue():
		case snap.ServiceByName(b.GetJob()).GetSpec().GetSchedule() == nil:
			schedule := command("ctl service update --schedule @hourly", []string{b.GetJob()})
			found = append(found, weakness(name, "job "+b.GetJob()+" has no schedule", schedule...)...)
		default:
			found = append(found, backupWeakness(name, b)...)
		}
	}
	return found
}

func backupWeakness(volume string, b *controlv1.VolumeBackup) weaknesses {
	detail := "job " + b.GetJob() + " has completed no backup of it"
	if b.Age != nil {
		detail += " for " + display.Duration(time.Duration(b.GetAge()))
	}
	return weakness(volume, detail, command("ctl explain", []string{b.GetJob()})...)
}
