package volumes_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/control/swarmtest"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// origin returns a backup of some age whose id is one repeated digit.
func (w *restoreWorld) origin(digit string, age time.Duration) *modelv1.VolumeOrigin {
	return &modelv1.VolumeOrigin{Backup: strings.Repeat(digit, 64), Time: w.Snapshot().Now().Add(-age).UnixNano()}
}

func from(o *modelv1.VolumeOrigin) func(*replaceRequest) {
	return func(r *replaceRequest) { r.Origin = o }
}

// wantOrigin checks the origin of the volume data in the state, and as users see it.
func (w *restoreWorld) wantOrigin(want *modelv1.VolumeOrigin) {
	w.Helper()
	if stored, shown := w.Snapshot().VolumeByName("data").GetOrigin(), w.volume().GetVolume().GetOrigin(); !proto.Equal(stored, want) || !proto.Equal(shown, want) {
		w.Errorf("the origin is stored as %v and shown as %v, want %v", stored, shown, want)
	}
}

func TestTheOriginFollowsItsDataThroughChoicesAndPins(t *testing.T) {
	t.Parallel()
	inRestoreWorld(t, func(w *restoreWorld) {
		w.Store.Observe(w.Events)
		origin, start := w.origin("a", time.Hour), w.Snapshot().Index()
		w.mustReplace(from(origin))
		w.wantOrigin(origin)
		w.mustUse("dev03/data", "data")
		w.wantOrigin(nil)
		w.mustUse("dev02/data", "data")
		w.wantOrigin(origin)
		restored, former := num(91).Short()+" dev02 aaaaaaaa", num(90).Short()+" dev03"
		if got, want := w.volumeEvents(start), []string{"restore data " + restored, "use data " + former, "use data " + restored}; !slices.Equal(got, want) {
			w.Errorf("events %q, want %q", got, want)
		}
		w.unpin()
		if err := w.createPin("dev02"); err != nil {
			w.Fatal(err)
		}
		w.wantOrigin(origin)
	})
}

func TestAnEarlierRestoreOfTheSameBackupDoesNotCountForALaterOne(t *testing.T) {
	t.Parallel()
	inRestoreWorld(t, func(w *restoreWorld) {
		origin, first := from(w.origin("a", time.Hour)), newRequestID()
		for range 2 {
			w.mustReplace(origin, func(r *replaceRequest) { r.RequestId = first })
		}
		if _, err := w.replace(origin); !errdefs.IsNotFound(err) {
			w.Errorf("a second restore, whose download was removed: got %v, want that the download is not found", err)
		}
	})
}

func TestTheOriginIsShownIfTheNodeLacksItOrIsSilent(t *testing.T) {
	t.Parallel()
	inRestoreWorld(t, func(w *restoreWorld) {
		origin := w.origin("a", time.Hour)
		w.mustReplace(from(origin))
		w.copyOn(2, "data").Origin = nil // as with version 0.3
		w.wantOrigin(origin)
		delete(w.nodes, 2)
		w.wantOrigin(origin)
	})
}

func TestAnOriginThatNamesNoBackupIsNeitherStoredNorShown(t *testing.T) {
	t.Parallel()
	inRestoreWorld(t, func(w *restoreWorld) {
		_, err := w.replace(from(w.origin("x", 0)))
		w.WantRefusal(err, errdefs.IsInvalidArgument, "64 hexadecimal digits", "")
		w.copyOn(2, "restored").Origin = w.origin("x", 0)
		w.mustUse("dev02/restored", "data")
		w.wantOrigin(nil)
	})
}

// wantAge checks the age of the backup of the volume data, which is not overdue.
func (w *restoreWorld) wantAge(want time.Duration) {
	w.Helper()
	if b := w.volume().GetBackup(); b.Age == nil || b.GetOverdue() || time.Duration(b.GetAge()).Truncate(24*time.Hour) != want {
		w.Errorf("backup %v, want %v in whole days", b, want)
	}
}

func TestTheBackupOfAVolumeIsTheLastOneOfTheDataInUse(t *testing.T) {
	t.Parallel()
	inRestoreWorld(t, func(w *restoreWorld) {
		const week = 7 * 24 * time.Hour
		writer := plainService("data", 0)
		writer.Spec.Name = "sql"
		w.Create(writer)
		w.Create(resticJob("db"))
		w.save()
		w.wantAge(0)
		w.mustReplace(from(w.origin("a", week)))
		w.wantAge(week)
		w.mustUse("dev03/data", "data")
		w.wantBackup(false, "volume-backups")
		w.save()
		w.wantAge(0)
		w.mustUse("dev03/data", "data") // a repeat
		w.wantAge(0)
		w.mustUse("dev02/data", "data")
		w.wantAge(week + 24*time.Hour)
		w.save()
		w.wantAge(0)
	})
}

func TestARunWithOtherDataIsNoBackupOfAVolume(t *testing.T) {
	t.Parallel()
	inRestoreWorld(t, func(w *restoreWorld) {
		writer := plainService("data", 0)
		writer.Spec.Name = "sql"
		w.Create(writer)
		w.Create(resticJob("db"))
		w.save()
		w.mustReplace()
		w.wantBackup(false, "volume-backups")
		w.save()
		w.wantBackup(true, "")
		w.Pass(24 * time.Hour)
		w.Settle(nil) // this run saves the rejected data, and ends after the pin
		w.Pass(time.Minute)
		w.unpin()
		if err := w.createPin("dev03"); err != nil {
			w.Fatal(err)
		}
		w.wantBackup(false, "volume-backups")
		w.Pass(time.Minute)
		w.Settle(swarmtest.Ends(taskstate.Complete, ""))
		w.wantBackup(false, "volume-backups")
		w.save()
		w.wantBackup(true, "")
	})
}
