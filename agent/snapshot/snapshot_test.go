package snapshot

import (
	"archive/tar"
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/volumespec"
)

func TestTheLastPassCopiesEachChange(t *testing.T) { copiesChanges(t, plainDir(t)) }

func TestCopiesAreEqualOnEachFileSystem(t *testing.T) {
	for kind, reflinks := range map[string]bool{"ext4": false, "tmpfs": false, "xfs": true, "btrfs": true} {
		t.Run(kind, func(t *testing.T) {
			dir := mounted(t, kind, "400M")
			copiesChanges(t, dir)
			copiesMappedWrites(t, dir)
			copiesMetadata(t, dir)
			copiesDuringChanges(t, dir)
			f := newFixture(t, dir, ": >table; chattr +C table || true; seq 9999 >>table; truncate -s 65M table; echo end >>table")
			if f.finish(); reflinks != (f.Space() == 0) || f.Space() > 8<<20 {
				t.Errorf("a sparse file takes %d bytes, want none with reflinks and otherwise only its data", f.Space())
			}
		})
	}
}

func copiesChanges(t *testing.T, dir string) {
	for name, change := range map[string]string{
		"content with the old time": "touch -r d/a ../time; echo 2 >d/a; touch -r ../time d/a",
		"sizes":                     "echo more >>d/a; truncate -s 5 big; : >linked",
		"a hole":                    ": >big; truncate -s 500K big; echo end >>big",
		"swapped names":             "mv d x; mv e d; mv x e",
		"deletions":                 "rm -r d linked pipe",
		"kinds":                     "rm -r d big link; ln -s e d; mkdir big link; echo 3 >link/a",
		"hard links":                "cp linked x; mv x linked; ln -f big e/a; ln d/a new",
		"modes":                     "chmod 2750 . d; chmod 4711 big",
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t, dir, "mkdir d e; echo 1 >d/a; echo 9 >e/a; seq 99999 >big; echo l >linked; ln linked d/l; ln -s e link; mkfifo pipe")
			f.approach()
			run(t, f.from, change)
			f.finish()
		})
	}
}

func copiesMappedWrites(t *testing.T, dir string) {
	f := newFixture(t, dir, "seq 9999 >table")
	table, err := os.OpenFile(f.from+"/table", os.O_RDWR, 0)
	must(t, err)
	defer table.Close()
	page, err := unix.Mmap(int(table.Fd()), 0, 4096, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	must(t, err)
	defer unix.Munmap(page)
	page[0]++
	f.approach()
	page[0]++
	f.finish()
}

// acl lets the user 131072 read.
const acl = "\x02\x00\x00\x00" + "\x01\x00\x07\x00\xff\xff\xff\xff" + "\x02\x00\x04\x00\x00\x00\x02\x00" +
	"\x04\x00\x05\x00\xff\xff\xff\xff" + "\x10\x00\x05\x00\xff\xff\xff\xff" + "\x20\x00\x00\x00\xff\xff\xff\xff"

func copiesMetadata(t *testing.T, dir string) {
	f := newFixture(t, dir, "mkdir d; echo 1 >a; echo 2 >b; ln -s a l; mknod null c 1 3; chown -h 100001:70 . a l; chmod 4755 a")
	must(t, unix.Mknod(f.from+"/socket", unix.S_IFSOCK|0o640, 0))
	unix.Setxattr(f.from+"/a", "user.a", []byte("old"), 0) // an older tmpfs refuses these
	aclErr := unix.Setxattr(f.from+"/d", defaultACL, []byte(acl), 0)
	f.approach()
	unix.Removexattr(f.from+"/a", "user.a")
	unix.Setxattr(f.from+"/a", "user.b", []byte("new"), 0)
	run(t, f.from, "mv b d/inherits-nothing; echo 3 >d/inherits")
	f.finish()
	want := []uint32{100001}
	if aclErr == nil {
		want = append(want, 131072)
	}
	var live HighIDs
	must(t, live.AddDir(t.Context(), f.from))
	if !slices.Equal(f.ids.sorted, want) || !slices.Equal(live.sorted, want) {
		t.Errorf("high ids of the copy: %v, of the volume: %v; want %v", f.ids.sorted, live.sorted, want)
	}
}

func copiesDuringChanges(t *testing.T, dir string) {
	f := newFixture(t, dir, "true")
	f.ahead = 0
	name := func() string { return f.from + []string{"/a", "/b", "/c", "/a/a", "/a/b", "/b/a"}[rand.N(6)] }
	changes := []func(){
		func() { os.WriteFile(name(), bytes.Repeat([]byte{byte(rand.N(256))}, rand.N(9999)), 0o600) },
		func() { os.Mkdir(name(), 0o700) },
		func() { os.RemoveAll(name()) },
		func() { os.Link(name(), name()) },
		func() { os.Symlink("missing/x", name()) },
		func() { unix.Renameat2(unix.AT_FDCWD, name(), unix.AT_FDCWD, name(), unix.RENAME_EXCHANGE) },
	}
	changing, stop := context.WithCancel(t.Context())
	var writer sync.WaitGroup
	defer writer.Wait()
	writer.Go(func() {
		defer stop()
		for range 2000 {
			changes[rand.N(len(changes))]()
		}
	})
	for changing.Err() == nil {
		must(t, f.Approach(t.Context()))
	}
	f.finish()
}

func TestAFileIsCopiedAgainUnlessItsTimeProvesThatItIsUnchanged(t *testing.T) {
	dir := mounted(t, "ext4", "64M")
	for name, c := range map[string]struct {
		age, jump time.Duration
		copies    int
	}{
		"old":                  {time.Hour, 0, 0},
		"from the future":      {-time.Hour, 0, 0},
		"just changed":         {0, 0, 1},
		"the clock has jumped": {time.Hour, -time.Minute, 1},
	} {
		f := newFixture(t, dir, "echo 1 >a")
		var s unix.Stat_t
		must(t, unix.Stat(f.from+"/a", &s))
		synctest.Test(t, func(t *testing.T) { // the clock stands
			f.ahead = time.Until(time.Unix(s.Ctim.Unix())) + c.age
			must(t, f.Approach(t.Context()))
			f.ahead += c.jump
			if must(t, f.Finish(t.Context())); f.changes != c.copies {
				t.Errorf("%s: the last pass made %d copies, want %d", name, f.changes, c.copies)
			}
		})
	}
}

// TestACopyFollowsNoLinkThatReplacesADirectory replaces names between the look at their kind and their use.
func TestACopyFollowsNoLinkThatReplacesADirectory(t *testing.T) {
	f := newFixture(t, plainDir(t), "mkdir d ../outside; echo 1 >a; echo 2 >../outside/a")
	from, to := entry{unix.AT_FDCWD, f.from + "/a"}, entry{unix.AT_FDCWD, f.to + "/a"}
	var s unix.Stat_t
	must(t, from.stat(&s))
	run(t, f.from, "rm -r a d; ln -s ../outside d; mkfifo a")
	fileErr := f.trees[0].copyFile(t.Context(), &node{}, from, to, s)
	from.name, to.name = f.from+"/d", f.to
	dirErr := f.trees[0].copyDir(t.Context(), &node{file: &file{}}, from, to, 0)
	if copied, _ := os.ReadDir(f.to); !isChange(fileErr) || !isChange(dirErr) || len(copied) > 0 {
		t.Errorf("copied %v with the errors %v and %v, want nothing and two changes", copied, fileErr, dirErr)
	}
}

func TestACopyHasLimits(t *testing.T) {
	deep := newFixture(t, plainDir(t), "mkdir -p "+strings.Repeat("d/", maxDepth+1))
	wantError(t, deep.Approach(t.Context()), "256 levels")
	wantError(t, deep.ids.AddDir(t.Context(), deep.from), "256 levels")
	many := newFixture(t, plainDir(t), "touch a b c")
	many.maxFiles = 2
	wantError(t, many.Approach(t.Context()), "more than 2 files")
	ended, stop := context.WithCancel(t.Context())
	stop()
	wantError(t, many.Approach(ended), "canceled")
}

func TestASnapshotKeepsTheReserveOfItsDisk(t *testing.T) {
	for name, c := range map[string]struct {
		before, meanwhile string
		files, size       int // of an archive
	}{
		"too large": {before: "yes | head -c 4800K >a"},
		"grows":     {before: "echo 1 >a", meanwhile: "yes | head -c 4800K >a"},
		"inodes":    {before: "touch $(seq 46)"},
		"archive":   {files: 19, size: 500 << 10},
		"its files": {files: 92},
	} {
		dir := mounted(t, "tmpfs", "10M,nr_inodes=100")
		f := newFixture(t, dir, c.before)
		err := f.Approach(t.Context())
		if run(t, f.from, c.meanwhile); err == nil {
			err = f.Finish(t.Context())
		}
		if c.files > 0 {
			var headers []tar.Header
			for i := range c.files {
				headers = append(headers, tar.Header{Name: fmt.Sprint(i), Size: int64(c.size)})
			}
			_, err = Extract(bytes.NewReader(archive(t, headers...)), f.to, f.from, f.ids)
		}
		if size, files, _ := spare(dir, volumespec.DiskReservePercent); !errors.Is(err, ErrNoSpace) || min(size, files) < 0 {
			t.Errorf("%s: %v, with %d bytes and %d inodes above the reserve; want a refusal in time", name, err, size, files)
		}
	}
}

func TestASweepDeletesOnlySnapshotsWithoutAClaim(t *testing.T) {
	claims, parent, running, ended := Claims(t.TempDir()), t.TempDir(), id.New(), id.New()
	run(t, parent, "mkdir lost+found")
	kept, err := claims.Create(running, 0, parent)
	must(t, err)
	_, err = claims.Create(ended, 0, parent)
	must(t, errors.Join(err, claims.Release(ended), claims.Sweep(parent)))
	run(t, parent, "rmdir lost+found "+kept+" "+parent)
}

// BenchmarkCopy reports the last pass as the pause, and the memory for each file.
func BenchmarkCopy(b *testing.B) {
	for _, kind := range []string{"ext4", "xfs"} {
		for _, c := range []struct{ files, size int }{{1, 1 << 30}, {10_000, 100}, {100_000, 100}} {
			b.Run(fmt.Sprint(kind, "/", c.files), func(b *testing.B) {
				for range b.N {
					b.StopTimer()
					f := newFixture(b, mounted(b, kind, "4G"), fmt.Sprintf("head -c %d /dev/zero | split -a 4 -b %d; sync -f .", c.files*c.size, c.size))
					before := heap()
					b.StartTimer()
					f.approach()
					run(b, f.from, "echo >>xaaaa")
					began := time.Now()
					must(b, f.Finish(b.Context()))
					b.ReportMetric(time.Since(began).Seconds(), "s-pause")
					b.StopTimer()
					b.ReportMetric((heap()-before)/float64(c.files), "B/file")
					runtime.KeepAlive(f)
				}
			})
		}
	}
}

func heap() float64 {
	var m runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&m)
	return float64(m.HeapAlloc)
}
