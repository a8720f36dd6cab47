package backuptask

import (
	"path/filepath"
	"testing"
	"time"

	"github.com/skep-project/skep/internal/backupspec"
	"github.com/skep-project/skep/internal/id"
)

func TestAGapOrAJumpOfTheClockDeletesNoHistory(t *testing.T) {
	f := newFixture(t)
	f.keepDays = 30
	f.wantListed(f.save(0, nil), f.save(time.Hour, nil), f.save(400*day, nil), f.save(400*day+time.Hour, nil))
}

func TestTheLatestBackupIsTheLastOneThatWasMade(t *testing.T) {
	f := newFixture(t)
	f.wantListed(f.save(400*day, nil), f.save(0, nil), f.save(-400*day, nil))
}

func TestAVolumeThatLeavesItsJobKeepsItsLastBackup(t *testing.T) {
	f := newFixture(t)
	f.keepDays = 2
	f.write(f.dataDir+"/uploads/photo", "photo")
	f.save(0, nil)
	last := f.save(time.Hour, nil)
	f.mountEmpty("db")
	f.save(2*time.Hour, nil)
	f.wantListed(last, f.save(day, nil), f.save(2*day, nil), f.save(3*day, nil))
}

func TestAVolumeThatReturnsToItsJobKeepsItsEarlierBackup(t *testing.T) {
	f := newFixture(t)
	f.keepDays = 2
	f.write(f.dataDir+"/uploads/photo", "photo")
	earlier := f.save(0, nil)
	f.mountEmpty("db")
	f.save(day, nil)
	second, third := f.save(2*day, nil), f.save(3*day, nil)
	f.write(f.dataDir+"/uploads/other", "other")
	f.wantListed(earlier, second, third, f.save(4*day, nil))
}

func TestABackupRecordsTheRetentionOfItsJob(t *testing.T) {
	f := newFixture(t)
	f.save(0, nil)
	f.chooseKeep(365)
	f.save(time.Hour, nil)
	if got := f.do(backupspec.List, "", nil).Backups; got[0].Keep != "all" || got[1].Keep != "365d" {
		t.Errorf("got %+v, want the retentions all and 365d", got)
	}
}

func TestOnlyALaterChoiceShortensTheRecordedRetention(t *testing.T) {
	f := newFixture(t)
	f.keepDays, f.options.KeepRevision = 365, 2
	ids := []string{f.save(0, nil), f.save(day, nil)}
	f.keepDays, f.options.KeepRevision = 2, 1 // the job of a restored swarm
	ids = append(ids, f.save(2*day, nil), f.save(3*day, nil))
	got := f.do(backupspec.List, "", nil).Backups
	if latest := got[len(got)-1]; len(got) != len(ids) || latest.Keep != "365d" || latest.KeepRevision != 2 {
		t.Fatalf("got %+v, want %d backups with 365d in revision 2", got, len(ids))
	}
	f.options.KeepRevision = 3
	f.wantListed(ids[2], ids[3], f.save(4*day, nil))
}

func TestADrillNeitherDeletesTheBackupsOfProductionNorChangesTheirRetention(t *testing.T) {
	f := newFixture(t)
	production, drill := id.New().String(), id.New().String()
	histories := map[string]string{production: id.New().String(), drill: id.New().String()}
	save := func(data string, days int, revision uint32, after time.Duration) string {
		f.data, f.keepDays, f.options.KeepRevision = map[string]string{f.dataDir + "/db": data}, days, revision
		f.history = histories[data]
		return f.save(after, nil)
	}
	f.wantListed(save(production, 3, 1, 0), save(drill, 2, 2, time.Hour), save(drill, 2, 2, day), save(drill, 0, 3, 2*day), save(production, 3, 1, 3*day))
	got := f.do(backupspec.List, "", nil).Backups
	if last := got[len(got)-1]; last.Data["db"] != production || last.History != histories[production] || last.Keep != "3d" || got[1].Data["db"] != drill {
		t.Errorf("got %+v, want both ids in each backup, and 3d in the last one", got)
	}
}

func TestARestoreDeletesTheFilesThatItsBackupLacks(t *testing.T) {
	f := newFixture(t)
	backup := f.save(0, nil)
	f.write(f.dataDir+"/db/wal/later", "of a service that has mounted the download")
	f.do(backupspec.Restore, backup, nil)
	if files, _ := filepath.Glob(f.dataDir + "/db/*"); len(files) != 1 || f.read(files[0]) != "rows" {
		t.Errorf("got %q, want only the file of the backup", files)
	}
}
