package volume

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/teamspec"
	"github.com/skep-project/skep/internal/volumespec"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A keeper is a host whose Manager runs in virtual time.
type keeper struct {
	*testing.T
	m    *Manager
	stop func()
}

func withKeeper(t *testing.T, f func(*keeper)) {
	synctest.Test(t, func(t *testing.T) {
		k := &keeper{T: t}
		k.boot(t.TempDir())
		defer func() { k.stop() }()
		f(k)
	})
}

func (k *keeper) boot(dir string) {
	m, done := New(dir), make(chan struct{})
	m.freeSpace = func(string) (exec.DiskSize, error) { return exec.DiskSize{Bytes: 1 << 30, Files: 1 << 20}, nil }
	ctx, cancel := context.WithCancel(k.Context())
	go func() { defer close(done); m.Run(ctx, slog.New(slog.DiscardHandler)) }()
	k.m, k.stop = m, func() { cancel(); <-done }
	synctest.Wait()
}

func (k *keeper) restart() {
	k.stop()
	k.boot(k.m.dir)
}

// pass lets virtual time pass.
func (*keeper) pass(d time.Duration) {
	<-time.After(d)
	synctest.Wait()
}

// attach gives a task a volume with the files of an image.
func (k *keeper) attach(task id.ID, v exec.Volume, image ...string) (dir string) {
	k.Helper()
	dir, err := k.m.Attach(k.Context(), task, v)
	must(k.T, err)
	source := k.TempDir()
	for _, name := range image {
		k.write(source, name, 10)
	}
	must(k.T, k.m.Fill(k.Context(), task, v, source))
	return dir
}

func (k *keeper) write(dir, name string, size int) {
	k.Helper()
	must(k.T, os.MkdirAll(filepath.Dir(filepath.Join(dir, name)), 0o700))
	must(k.T, os.WriteFile(filepath.Join(dir, name), []byte(strings.Repeat("x", size)), 0o600))
}

func (k *keeper) end(task id.ID) {
	k.Helper()
	must(k.T, k.m.Unmount(k.Context(), task))
	k.pass(time.Second)
}

var dataOfDB = exec.Volume{Target: "/data", Service: "db", Slot: 1}

// runTask lets a task write one file of the size to v and end.
func (k *keeper) runTask(v exec.Volume, size int) {
	k.Helper()
	task := id.New()
	k.write(k.attach(task, v), "table", size)
	k.end(task)
	must(k.T, k.m.Detach(k.Context(), task))
	synctest.Wait()
}

func (k *keeper) list() []*modelv1.NodeVolume {
	k.Helper()
	resp, err := k.m.List(k.Context(), &dispatchv1.ListVolumesRequest{})
	must(k.T, err)
	return resp.GetVolumes()
}

// sizes returns the size of the file "table" in each volume, sorted.
func (k *keeper) sizes() (all []int) {
	for _, v := range k.list() {
		data, _ := os.ReadFile(filepath.Join(v.GetPath(), "table"))
		all = append(all, len(data))
	}
	slices.Sort(all)
	return all
}

func (k *keeper) wantDeletions(want ...string) {
	k.Helper()
	var got []string
	_, deletions := k.m.Findings()
	for _, d := range deletions.GetEntries() {
		got = append(got, d.GetReason())
	}
	if diff := cmp.Diff(want, got); diff != "" {
		k.Errorf("deletions (-want +got):\n%s", diff)
	}
}

func TestOnlyAVolumeThatItsTaskHasWrittenIsKept(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		task func(k *keeper, dir string)
		kept bool
	}{
		"nothing":               {func(*keeper, string) {}, false},
		"a directory":           {func(k *keeper, dir string) { must(k.T, os.Mkdir(dir+"/journal", 0o700)) }, false},
		"another mode":          {func(k *keeper, dir string) { must(k.T, os.Chmod(dir+"/etc/seed", 0o400)) }, false},
		"all files deleted":     {func(k *keeper, dir string) { must(k.T, os.RemoveAll(dir+"/etc")) }, false},
		"a new file":            {func(k *keeper, dir string) { k.write(dir, "a/b/c", 1) }, true},
		"an empty file":         {func(k *keeper, dir string) { k.write(dir, "done", 0) }, true},
		"a link":                {func(k *keeper, dir string) { must(k.T, os.Symlink("/etc", dir+"/link")) }, true},
		"a renamed file":        {func(k *keeper, dir string) { must(k.T, os.Rename(dir+"/etc/seed", dir+"/etc/old")) }, true},
		"a file that has grown": {func(k *keeper, dir string) { k.write(dir, "etc/seed", 11) }, true},
		"a file with the same size": {func(k *keeper, dir string) {
			must(k.T, os.Chtimes(dir+"/etc/seed", time.Time{}, time.Unix(7, 0)))
		}, true},
	} {
		t.Run(name, func(t *testing.T) {
			withKeeper(t, func(k *keeper) {
				task := id.New()
				tt.task(k, k.attach(task, dataOfDB, "etc/seed"))
				k.end(task)
				if got := k.list(); (len(got) == 1) != tt.kept {
					k.Errorf("got %v, want kept: %t", got, tt.kept)
				}
				k.wantDeletions()
			})
		})
	}
}

func TestAWrittenVolumeIsListedForSevenDays(t *testing.T) {
	t.Parallel()
	withKeeper(t, func(k *keeper) {
		running := id.New()
		k.write(k.attach(running, exec.Volume{Target: "/other"}), "table", 1)
		k.runTask(dataOfDB, 5000)
		v := k.list()[slices.IndexFunc(k.list(), func(v *modelv1.NodeVolume) bool { return v.GetKept() != nil })]
		c := v.GetKept()
		if got := fmt.Sprintf("%.10s %s %d %s %v", v.GetName(), c.GetService(), c.GetSlot(), c.GetTarget(), time.Duration(c.GetUntil()-c.GetSince())); got != "db.1-kept- db 1 /data 168h0m0s" || c.GetSize() < 5000 {
			k.Errorf("got %v, want the copy of db.1:/data with its size", v)
		}
		k.stop()
		k.pass(keepTime - time.Hour)
		k.boot(k.m.dir)
		if got := k.sizes(); !slices.Equal(got, []int{1, 5000}) {
			k.Errorf("an hour before the end: files of %v bytes, want both", got)
		}
		k.pass(time.Hour + keptInterval)
		if got := k.sizes(); !slices.Equal(got, []int{1}) {
			k.Errorf("after seven days: files of %v bytes, want that of the running task", got)
		}
		_, before := k.m.Findings()
		k.restart()
		k.wantDeletions(reasonExpired)
		if _, after := k.m.Findings(); after.String() != before.String() {
			k.Errorf("after a restart: %v, want %v", after, before)
		}
	})
}

func TestACrashLoopKeepsTheLargestAndTheNewestCopy(t *testing.T) {
	t.Parallel()
	withKeeper(t, func(k *keeper) {
		for _, size := range []int{10, 90_000, 20, 30} {
			k.runTask(dataOfDB, size)
		}
		k.runTask(exec.Volume{Target: "/data", Service: "db", Slot: 2}, 1)
		k.runTask(exec.Volume{Target: "/config", Service: "db", Slot: 1}, 2)
		if got, want := k.sizes(), []int{1, 2, 30, 90_000}; !slices.Equal(got, want) {
			k.Errorf("files of %v bytes, want %v", got, want)
		}
		k.wantDeletions(reasonReplaced, reasonReplaced)
	})
}

func TestAVolumeIsKeptIfOnlyTheRemovalOfItsContainerIsKnown(t *testing.T) {
	t.Parallel()
	withKeeper(t, func(k *keeper) {
		task := id.New()
		k.write(k.attach(task, dataOfDB), "table", 3)
		k.stop()
		must(k.T, k.m.Detach(k.Context(), task))
		k.boot(k.m.dir)
		if got := k.list(); len(got) != 1 || got[0].GetKept() == nil {
			k.Errorf("got %v, want a kept copy", got)
		}
	})
}

func TestTheEndOfATaskDoesNotWaitForAMeasurement(t *testing.T) {
	t.Parallel()
	withKeeper(t, func(k *keeper) {
		task := id.New()
		k.write(k.attach(task, dataOfDB), "table", 3)
		leave, err := k.m.locks.Lock(k.Context(), nameOf(task, dataOfDB))
		must(k.T, err)
		defer leave()
		ctx, stop := context.WithTimeout(k.Context(), time.Second)
		defer stop()
		must(k.T, k.m.Unmount(ctx, task))
		must(k.T, k.m.Detach(ctx, task))
	})
}

func TestTheVolumesOfVersion04AreKeptEachOnItsOwn(t *testing.T) {
	t.Parallel()
	withKeeper(t, func(k *keeper) {
		for i := range 3 {
			name := anonymous(id.New(), "/data")
			k.write(k.m.path(name, dataDir), "table", i+1)
			must(k.T, os.Mkdir(k.m.path(name, tasksDir), 0o700))
			must(k.T, os.WriteFile(k.m.path(name, recordFile), []byte(`{"format":1,"created_at":"2000-01-01T00:00:00Z","anonymous":true}`), 0o600))
		}
		k.restart()
		if got := k.list(); len(got) != 3 || got[0].GetKept() == nil {
			k.Errorf("got %v, want three kept copies", got)
		}
	})
}

func TestACopyThatIsChosenOrMountedDoesNotExpire(t *testing.T) {
	t.Parallel()
	for name, take := range map[string]func(k *keeper, name string) error{
		"chosen": func(k *keeper, name string) error {
			_, err := k.m.Create(k.Context(), &dispatchv1.CreateVolumeRequest{Name: name, Id: id.New().Bytes()})
			return err
		},
		"mounted": func(k *keeper, name string) error {
			task := id.New()
			k.attach(task, exec.Volume{Name: name, Target: "/old"})
			return k.m.Detach(k.Context(), task)
		},
	} {
		t.Run(name, func(t *testing.T) {
			withKeeper(t, func(k *keeper) {
				k.runTask(dataOfDB, 7)
				must(k.T, take(k, k.list()[0].GetName()))
				k.pass(keepTime + time.Hour)
				if got := k.list(); !slices.Equal(k.sizes(), []int{7}) || got[0].GetAnonymous() || got[0].GetKept() != nil {
					k.Errorf("got %v, want an ordinary volume with the data", got)
				}
			})
		})
	}
}

func TestTheRemovalOfACopyIsRecorded(t *testing.T) {
	t.Parallel()
	withKeeper(t, func(k *keeper) {
		k.runTask(dataOfDB, 7)
		_, err := k.m.Remove(k.Context(), &dispatchv1.RemoveVolumeRequest{Name: k.list()[0].GetName()})
		must(k.T, err)
		k.wantDeletions(reasonRemoved)
	})
}

func TestANodeReportsOnlyItsLastDeletions(t *testing.T) {
	t.Parallel()
	m := New(t.TempDir())
	must(t, os.WriteFile(m.path(deletionsFile), []byte("damaged"), 0o600))
	const n = volumespec.MaxDeletions + 5
	for i := range 2 * n {
		m.deletions.add(t.Context(), deletion{Name: fmt.Sprint("copy", i/2)}) // the second one repeats an attempt
	}
	if _, got := m.Findings(); got.GetLast().GetNumber() != n || len(got.GetEntries()) != volumespec.MaxDeletions || got.GetEntries()[0].GetName() != "copy5" {
		t.Errorf("got %d entries up to %v, want the last ones up to number %d", len(got.GetEntries()), got.GetLast(), n)
	}
}

func TestACopyBelongsToTheTeamOfItsService(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		service, stack string
		owns           bool
	}{{"shop", "shop", true}, {"shop_db", "shop", true}, {"shop", "shop_1", false}} {
		team, v := &modelv1.TeamSpec{Stacks: []string{tt.stack}}, exec.Volume{Service: tt.service, Slot: 1}
		if tt.owns {
			v.Team = team
		}
		if name := ownerOf(v).keptName(anonymous(id.New(), "/data")); teamspec.Owns(team, name) != tt.owns {
			t.Errorf("copy %s of service %s: want the team of stack %s to own it: %t", name, tt.service, tt.stack, tt.owns)
		}
	}
}
