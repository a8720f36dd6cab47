package volume

import (
	"fmt"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/id"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// startBeside starts a task with the volume db at /date, whose image declares /data. The image has a file at both paths.
func (k *keeper) startBeside() (task id.ID, named, declared string) {
	task, db := id.New(), exec.Volume{Name: "db", Target: "/date"}
	return task, k.attach(task, db, "readme"), k.attach(task, exec.Volume{Target: "/data", Service: "db", Beside: []exec.Volume{db}}, "seed")
}

func (k *keeper) wantMisplaced(when, want string) {
	k.Helper()
	got := ""
	all, _ := k.m.Findings()
	for _, m := range all {
		got += m.GetFilled() + " " + m.GetVolume() + " " + m.GetTarget()
	}
	if got != want {
		k.Errorf("%s: got %q, want %q", when, got, want)
	}
}

func TestAFilledVolumeOfTheImageIsReportedWhileTheNamedOneIsEmpty(t *testing.T) {
	t.Parallel()
	withKeeper(t, func(k *keeper) {
		_, named, declared := k.startBeside()
		k.write(declared, "mount-point", 0)
		must(k.T, os.Mkdir(named+"/directory", 0o700))
		k.pass(5 * time.Second)
		k.wantMisplaced("without data", "")
		k.write(declared, "table", 1)
		k.pass(3 * time.Second)
		k.wantMisplaced("with data", "/data db /date")
		k.restart()
		k.pass(3 * time.Second)
		k.wantMisplaced("after a restart", "/data db /date")
		k.write(named, "upload", 1)
		k.pass(time.Second)
		k.wantMisplaced("with data in both", "")
	})
}

func TestLateDataIsReportedUntilItsTaskEnds(t *testing.T) {
	t.Parallel()
	withKeeper(t, func(k *keeper) {
		task, _, declared := k.startBeside()
		k.pass(time.Hour)
		k.write(declared, "dump.rdb", 1)
		k.pass(maxCheckPause + 3*time.Second)
		k.wantMisplaced("after an hour", "/data db /date")
		k.end(task)
		k.wantMisplaced("after the end", "")
		kept := slices.DeleteFunc(k.list(), func(v *modelv1.NodeVolume) bool { return v.GetKept() == nil })
		if r, err := k.m.read(kept[0].GetName()); err != nil || !r.Owner.Misplaced {
			k.Errorf("the copy has the record %+v and the error %v, want it marked as misplaced", r, err)
		}
	})
}

func TestAProgramThatFillsBothVolumesIsNeverReported(t *testing.T) {
	t.Parallel()
	withKeeper(t, func(k *keeper) {
		_, named, declared := k.startBeside()
		k.write(declared, "index.php", 1)
		k.pass(1500 * time.Millisecond)
		k.wantMisplaced("while it copies", "")
		k.write(named, "theme.css", 1)
		k.pass(time.Minute)
		k.wantMisplaced("afterwards", "")
	})
}

func TestDataInAVolumeBelowThatOfTheImageEndsTheSuspicion(t *testing.T) {
	t.Parallel()
	withKeeper(t, func(k *keeper) {
		task, apps, config := id.New(), exec.Volume{Name: "apps", Target: "/html/apps"}, exec.Volume{Name: "config", Target: "/html/config"}
		k.attach(task, apps)
		dir := k.attach(task, config)
		k.write(k.attach(task, exec.Volume{Target: "/html", Beside: []exec.Volume{apps, config}}), "index.php", 1)
		k.pass(3 * time.Second)
		k.wantMisplaced("with two empty volumes", "/html apps /html/apps")
		k.write(dir, "config.php", 1)
		k.pass(time.Second)
		k.wantMisplaced("with one", "")
	})
}

func TestAVolumeAroundANamedOneIsReportedOnlyWhenItStopsGrowing(t *testing.T) {
	t.Parallel()
	withKeeper(t, func(k *keeper) {
		task, config := id.New(), exec.Volume{Name: "config", Target: "/html/config"}
		k.attach(task, config)
		declared := k.attach(task, exec.Volume{Target: "/html", Beside: []exec.Volume{config}})
		for i := range 10 {
			k.write(declared, fmt.Sprint("file", i), 1)
			k.pass(time.Second)
			k.wantMisplaced("while it copies", "")
		}
		k.pass(3 * time.Second)
		k.wantMisplaced("afterwards", "/html config /html/config")
	})
}
