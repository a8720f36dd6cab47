package backuptask

import (
	"testing"
	"time"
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
