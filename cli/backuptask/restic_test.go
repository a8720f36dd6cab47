package backuptask

import (
	"context"
	"crypto/rand"
	"fmt"
	"net/http"
	"os"
	"reflect"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/skep-project/skep/internal/backupspec"
	"github.com/skep-project/skep/internal/testenv"
)

func TestOnlyInitCreatesARepository(t *testing.T) {
	f := newFixture(t)
	f.must(os.RemoveAll(f.store))
	f.save(0, errNoRepository)
	f.do(backupspec.List, "", errNoRepository)
	f.do(backupspec.Init, "", nil)
	f.do(backupspec.Init, "", nil)
	if keys := f.stored("keys"); len(keys) != 1 {
		t.Errorf("got the keys %v, want one", keys)
	}
}

func TestARestoreFillsOnlyTheMountedVolumesWithTheirOwners(t *testing.T) {
	testenv.Need(t, testenv.Root)
	f := newFixture(t)
	db := f.dataDir + "/db"
	f.write(f.dataDir+"/db2/db/other", "other")
	f.must(os.Chown(db, 999, 998))
	f.must(os.Chmod(db, 0o710))
	id := f.save(0, nil)
	want := []backupspec.Backup{{ID: id, Time: noon, Volumes: []string{"db", "db2"}, Size: 9, HighIDs: []uint32{100001, 100002}, Keep: "all"}}
	if got := f.do(backupspec.Init, "", nil).Backups; !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
	f.mountEmpty("unknown")
	f.do(backupspec.Restore, id, errNoBackup)
	f.mountEmpty("db")
	f.do(backupspec.Restore, strings.Repeat("0", 64), errNoBackup)
	f.do(backupspec.Restore, id, nil)
	var root syscall.Stat_t
	f.must(syscall.Stat(db, &root))
	volumes, _ := f.volumes()
	if got, want := fmt.Sprintf("%v %d:%d %o %s", volumes, root.Uid, root.Gid, root.Mode, f.read(db+"/rows")), "[db] 999:998 40710 rows"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestANewCopyWithTheSameSizeAndTimeIsRead(t *testing.T) {
	f := newFixture(t)
	rows, id := f.dataDir+"/db/rows", ""
	for i, text := range []string{"old", "new"} {
		f.mountEmpty("db")
		f.write(rows, text)
		f.must(os.Chtimes(rows, noon, noon))
		id = f.save(time.Duration(i), nil)
	}
	f.mountEmpty("db")
	if f.do(backupspec.Restore, id, nil); f.read(rows) != "new" {
		t.Errorf("got %q, want new", f.read(rows))
	}
}

func TestARestoreKeepsTheReserveAndContinuesWithItsHoles(t *testing.T) {
	f := newFixture(t)
	const total, reserve, size = 100 << 20, 10 << 20, 2 << 20
	sparse, dense := f.dataDir+"/db/rows", f.dataDir+"/db/dense"
	f.must(os.Truncate(sparse, 16<<20))
	f.write(dense, noise(size))
	id := f.save(0, nil)
	f.mountEmpty("db")
	var free atomic.Int64
	f.diskSpace = func(string) (int64, int64, error) { return free.Load(), total, nil }
	free.Store(reserve + size/2)
	f.do(backupspec.Restore, id, errDiskFull)

	free.Store(reserve + 2*size)
	f.on("GET /data/", func(r *http.Request) int { free.Store(reserve - 1); return hang(r) })
	f.do(backupspec.Restore, id, errDiskFull)

	f.hook.Store(nil)
	f.write(dense, noise(size))
	f.write(sparse, "")
	f.must(os.Truncate(sparse, 16<<20))
	free.Store(reserve + size/2)
	f.do(backupspec.Restore, id, nil)
	var stat syscall.Stat_t
	if f.must(syscall.Stat(sparse, &stat)); stat.Blocks*512 > size || f.read(sparse)[:4] != "rows" {
		t.Errorf("the sparse file has %d blocks and begins with %.4q, want few and rows", stat.Blocks, f.read(sparse))
	}
}

func TestARestoreContinuesWhenTheStoreReturns(t *testing.T) {
	f := newFixture(t)
	id := f.save(0, nil)
	f.mountEmpty("db")
	var requests atomic.Int32
	f.on("GET /data/", func(*http.Request) int {
		if requests.Add(1) == 1 {
			return http.StatusServiceUnavailable
		}
		return 0
	})
	if f.do(backupspec.Restore, id, nil); f.read(f.dataDir+"/db/rows") != "rows" {
		t.Errorf("got %q, want rows", f.read(f.dataDir+"/db/rows"))
	}
}

func noise(size int) string {
	data := make([]byte, size)
	rand.Read(data)
	return string(data)
}

func TestEachFaultIsNamed(t *testing.T) {
	for name, c := range map[string]struct {
		cause func(*fixture)
		want  *failure
	}{
		"wrong key":    {func(f *fixture) { f.write(f.passwordFile, "wrong") }, errKey},
		"no password":  {func(f *fixture) { os.Remove(f.passwordFile) }, errJob},
		"no volume":    {func(f *fixture) { f.mountEmpty("") }, errJob},
		"no login":     {func(f *fixture) { os.Remove(f.loginFile) }, errLogin},
		"bad login":    {func(f *fixture) { f.write(f.loginFile, "s3cret") }, errLoginFile},
		"no listing":   {func(f *fixture) { f.on("GET /snapshots/", status(403)) }, errLogin},
		"bad config":   {func(f *fixture) { f.write(f.store+"/config", noise(150)) }, errDamaged},
		"full store":   {func(f *fixture) { f.on("POST /data/", status(507)) }, errStoreFull},
		"silent store": {func(f *fixture) { f.storeTimeout = time.Second / 10; f.on("", hang) }, errUnreachable},
		"store away":   {func(f *fixture) { f.storeTimeout = time.Second / 2; f.on("", status(503)) }, errUnreachable},
		"killed":       {func(f *fixture) { f.wrap("kill -9 $$") }, errKilled},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t)
			c.cause(f)
			f.save(0, c.want)
		})
	}
}

func TestAnIncompleteBackupIsNeverListed(t *testing.T) {
	f := newFixture(t)
	good := f.save(0, nil)
	f.wrap(`case "$*" in *--no-scan*) set -- "$@" /missing;; esac`) // root can read each file
	for i, appendOnly := range []bool{false, true} {
		f.appendOnly.Store(appendOnly)
		f.save(time.Hour, errUnreadable)
		if f.wantListed(good); len(f.stored("snapshots")) != 1+2*i {
			t.Errorf("append-only %v: got %d snapshots, want %d", appendOnly, len(f.stored("snapshots")), 1+2*i)
		}
	}
}

func TestAnAppendOnlyStoreNeedsKeepAll(t *testing.T) {
	f := newFixture(t)
	f.appendOnly.Store(true)
	f.wantListed(f.save(0, nil), f.save(60*day, nil))
	f.chooseKeep(90)
	f.do(backupspec.Init, "", errAppendOnly)
	f.save(61*day, errAppendOnly)
	f.on("DELETE /snapshots/00000000", status(404)) // as in other kinds of stores, only a real deletion shows it
	f.chooseKeep(2)
	f.save(100*day, errAppendOnly)
}

func TestOneBackupADayStaysForTheDaysToKeep(t *testing.T) {
	f := newFixture(t)
	last := 4
	if f.keepDays = 3; testenv.IsLong() {
		f.keepDays, last = 30, 60
	}
	var want []string
	for d := range last + 1 {
		f.write(f.dataDir+"/db/rows", noise(1000))
		early, late := f.save(time.Duration(d)*day, nil), f.save(time.Duration(d)*day+time.Hour, nil)
		if d >= last-backupspec.RecentDays {
			want = append(want, early)
		}
		if d >= last-f.keepDays {
			want = append(want, late)
		}
	}
	f.wantListed(want...)
	f.mountEmpty("db")
	f.do(backupspec.Restore, want[0], nil)
}

func TestALeftLockBlocksLittle(t *testing.T) {
	f := newFixture(t)
	f.keepDays = 2
	// The locks of this host are stale as soon as their process has ended. Without "unlock", they are like recent ones of another.
	const noUnlock = `[ $3 != unlock ] || exit 0`
	f.on("DELETE /locks/", status(200))
	first, older, newer := f.save(0, nil), f.save(day, nil), f.save(2*day, nil)
	undo := f.wrap(noUnlock)
	second := f.save(5*day, nil) // its attempts to prune leave nothing, because they find the shared lock first
	f.wantListed(first, older, newer, second)
	undo()

	f.on("DELETE /snapshots/"+first, func(*http.Request) int { f.on("DELETE /locks/", status(200)); return 0 })
	third := f.save(5*day+time.Hour, nil) // leaves an exclusive lock
	f.hook.Store(nil)
	undo = f.wrap(noUnlock)
	f.wantListed(older, newer, second, third)
	f.do(backupspec.Restore, third, nil)
	f.save(6*day, errLocked)
	undo()
	f.save(6*day, nil)
}

func TestAStoppedTaskLeavesNoLock(t *testing.T) {
	f := newFixture(t)
	ctx, stop := context.WithCancel(f.ctx)
	defer stop()
	f.ctx = ctx
	f.on("POST /data/", func(r *http.Request) int { stop(); return hang(r) })
	f.save(0, errStopped)
	if left := slices.Concat(f.stored("locks"), f.stored("snapshots")); len(left) > 0 {
		t.Errorf("the store has %v, want no lock and no backup", left)
	}
}
