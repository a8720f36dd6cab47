package backuptask

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/skep-project/skep/internal/backupspec"
)

func needing(repair string) *failure { return &failure{errDamaged.cause, repair} }

// saveNoise makes the first backup, and returns its id and the file of the store that has the data of the volume.
func (f *fixture) saveNoise() (id, pack string) {
	f.Helper()
	f.write(f.dataDir+"/db/rows", noise(100_000))
	id = f.save(0, nil)
	return id, slices.MaxFunc(f.stored("data"), func(a, b string) int { return len(f.read(a)) - len(f.read(b)) })
}

// checkNext makes a backup after which the next daily check reads a pack. That takes the place of up to 29 daily runs.
func (f *fixture) checkNext(pack string) (id string) {
	f.Helper()
	firstByte, _ := strconv.ParseUint(filepath.Base(pack)[:2], 16, 8)
	defer f.wrap(fmt.Sprintf(`[ $3 != backup ] || set -- "$@" --tag=checked=2026-01-01:%d`, (firstByte+checkParts-1)%checkParts+1))()
	return f.save(time.Hour, nil)
}

// operate runs restic as an operator does on the host of the store.
func (f *fixture) operate(args ...string) string {
	f.Helper()
	cmd := exec.Command(f.program, append([]string{"--no-cache"}, args...)...)
	cmd.Dir = f.tempDir
	cmd.Env = []string{
		"RESTIC_REPOSITORY=rest:" + f.server.URL, "RESTIC_PASSWORD_FILE=" + f.passwordFile, "RESTIC_REST_USERNAME=ann", "RESTIC_REST_PASSWORD=s3cret", "GODEBUG=fips140=off",
	}
	out, err := cmd.CombinedOutput()
	if err != nil {
		f.Fatalf("restic %v: %v: %s", args, err, out)
	}
	return string(out)
}

func (f *fixture) wantRestored(id string) {
	f.Helper()
	want := f.read(f.dataDir + "/db/rows")
	f.mountEmpty("db")
	if f.do(backupspec.Restore, id, nil); f.read(f.dataDir+"/db/rows") != want {
		f.Errorf("backup %.8s has other data than the volume had", id)
	}
}

func (f *fixture) wantUnreliable(after time.Duration, repair string) {
	f.Helper()
	if id := f.save(after, needing(repair)); id != "" {
		f.Errorf("the run reports backup %.8s, want none while the repository is damaged", id)
	}
}

func (f *fixture) countListed() int { return len(f.do(backupspec.List, "", nil).Backups) }

func TestNoRunReportsABackupWhoseDataTheStoreHasLost(t *testing.T) {
	f := newFixture(t)
	_, pack := f.saveNoise()
	f.save(time.Hour, nil) // makes the daily check
	f.must(os.Remove(pack))
	f.wantUnreliable(2*time.Hour, repairIndex)
	f.operate("repair", "index")
	f.wantRestored(f.save(3*time.Hour, nil)) // its parent lacks the data of an unchanged file
}

func TestAChangedByteFailsEachRunUntilItIsRepaired(t *testing.T) {
	f := newFixture(t)
	f.keepDays = 2
	first, pack := f.saveNoise()
	f.checkNext(pack)
	sound := f.read(pack)
	f.write(pack, sound[:500]+string([]byte{^sound[500]})+sound[501:])
	for _, after := range []time.Duration{day, day + time.Hour, 2 * day, 3 * day} {
		f.wantUnreliable(after, fmt.Sprintf(repairPacks, filepath.Base(pack)))
	}
	if got := f.countListed(); got != 6 {
		t.Errorf("got %d backups, want all 6", got)
	}
	rows := f.read(f.dataDir + "/db/rows")
	f.mountEmpty("db")
	f.do(backupspec.Restore, first, errDamaged)
	f.write(f.dataDir+"/db/rows", rows)
	f.operate("repair", "packs", filepath.Base(pack))
	f.wantRestored(f.save(10*day, nil))
}

func TestRunsFailUntilTheBackupsThatHaveLostDataAreDeleted(t *testing.T) {
	f := newFixture(t)
	first, pack := f.saveNoise()
	f.must(os.Remove(pack))
	f.do(backupspec.Restore, first, nil) // the volume still has the files
	f.write(f.dataDir+"/db/rows", "newer rows")
	f.operate("repair", "index")
	f.wantUnreliable(day, forgetBackups)
	if out := f.operate("repair", "snapshots", "--dry-run"); !strings.Contains(out, first[:8]) || !strings.Contains(out, "would modify 1 snapshots") {
		t.Errorf("restic printed %q, want only the backup %.8s as damaged", out, first)
	}
	f.operate("forget", first)
	f.wantRestored(f.save(day+time.Hour, nil))
}

func TestADamagedBackupHidesNoOther(t *testing.T) {
	f := newFixture(t)
	first := f.save(0, nil)
	f.write(f.store+"/snapshots/"+first, noise(300))
	f.do(backupspec.List, "", errDamaged)
	if f.wantUnreliable(time.Hour, deleteSnapshot); f.countListed() != 1 {
		t.Errorf("got %d backups, want the new one", f.countListed())
	}
	f.do(backupspec.Restore, first, errDamaged)
	f.must(os.Remove(f.store + "/snapshots/" + first))
	f.save(2*time.Hour, nil)
}

func TestACheckThatOutlastsTheDeadlineLeavesItsBackupAndIsRepeated(t *testing.T) {
	f := newFixture(t)
	_, pack := f.saveNoise()
	f.checkNext(pack)
	for i, text := range []string{"second", "third"} {
		ctx, stop := context.WithCancel(t.Context())
		f.ctx = ctx
		f.on("GET /data/"+filepath.Base(pack), func(r *http.Request) int { stop(); return hang(r) })
		f.write(f.dataDir+"/db/rows", text)
		f.save(day+time.Duration(i)*time.Hour, &failure{"is uploaded, but not checked", errStopped.hint})
		stop()
	}
	f.ctx = t.Context()
	f.hook.Store(nil)
	listed := f.do(backupspec.List, "", nil).Backups
	f.wantRestored(listed[len(listed)-1].ID)
}

func TestOneRunADayReadsTheNextPartAndOldNotesAreDeleted(t *testing.T) {
	f := newFixture(t)
	f.keepDays = 2
	f.wrap(`case "$*" in *--stdin*) printf 'note ';; *--read-data*) printf '%s ' "${6#*=}";; *) printf '%s ' $3;; esac >>"$0.calls"`)
	var last string
	for _, after := range []time.Duration{0, day, 2 * day, 3 * day, 3*day + time.Hour, 3*day + 2*time.Hour} {
		last = f.save(after, nil)
	}
	want := "snapshots backup check snapshots backup 1/30 note snapshots backup 2/30 note snapshots backup 3/30 note forget " + strings.Repeat("snapshots backup check ", 2)
	if got := f.read(f.program + ".calls"); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
	if got := len(f.stored("snapshots")); got != 6 {
		t.Errorf("got %d snapshots, want 5 backups and the last note", got)
	}
	f.save(4*day, nil)
	if out := f.operate("ls", "latest"); !strings.Contains(out, "/db/rows") || strings.Contains(out, last[:8]) {
		t.Errorf("restic's latest snapshot is %q, want the last backup", out)
	}
}
