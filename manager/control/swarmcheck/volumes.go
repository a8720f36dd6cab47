package swarmcheck

import (
	"time"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/control/volumes"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// volumeBackups finds nothing below feature level 5, where no command could mend it.
func volumeBackups(snap *store.Snapshot) (found weaknesses) {
	if snap.FeatureLevel() < featurelevel.Fifth {
		return nil
	}
	backups := volumes.Backups(snap)
	for name, writer := range volumes.Writers(snap) {
		switch b := backups[name]; {
		case b == nil:
			create := command("ctl volume backup create --repository REPOSITORY --login SECRET --key-file FILE", writer.Volumes)
			found = append(found, weakness(name, "service "+writer.Service+" writes to it, and no job backs it up", create...)...)
		case b.Age == nil && !b.GetOverdue():
			found = append(found, backupWeakness(name, b)...)
		}
	}
	return found
}

func overdueVolumeBackups(snap *store.Snapshot) (found weaknesses) {
	backups := volumes.Backups(snap)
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
