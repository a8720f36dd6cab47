package containerd_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/agent/containerd"
	"github.com/skep-project/skep/agent/containerd/containerdtest"
	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/agent/guard"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/internal/volumespec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// TestSnapshotsOfVolumes shares one containerd among its parts, because a start takes seconds.
func TestSnapshotsOfVolumes(t *testing.T) {
	if containerdtest.RanInOpenRoot(t) {
		return
	}
	th := newTestHost(t)
	renew(guarded(t, th), time.Hour, time.Hour)
	var running sync.WaitGroup
	running.Go(func() { th.runtime.Run(t.Context()) })
	t.Cleanup(running.Wait)
	for name, test := range map[string]func(*snapshotHost){
		"each method shows the files with their owners": (*snapshotHost).showsFiles,
		"a failure names its cause and leaves nothing":  (*snapshotHost).namesCauses,
		"a command ends with its task":                  (*snapshotHost).killsCommand,
		"a snapshot does not outlive a reboot":          (*snapshotHost).reboots,
		"a full disk ends the task":                     (*snapshotHost).fillsDisk,
		"a paused task runs, and its guard kills it":    (*snapshotHost).pauses,
		"a check waits for the end of a pause":          (*snapshotHost).pausesChecks,
	} {
		t.Run(name, func(t *testing.T) {
			h := &snapshotHost{testHost: *th, volume: "shop_" + id.New().String(), pin: exec.Pin{ID: id.New()}, specs: map[id.ID]exec.Spec{}}
			ctx, stop := context.WithTimeout(context.Background(), 2*time.Minute)
			t.Cleanup(stop)
			h.t, h.ctx = t, ctx
			test(h)
			h.eventually("all snapshots are deleted", func() bool { return h.snapshots() == 0 })
		})
	}
}

// A snapshotHost has one pinned volume, which its tasks mount at /v.
type snapshotHost struct {
	testHost
	volume    string
	pin       exec.Pin
	specs     map[id.ID]exec.Spec
	team      *modelv1.TeamSpec // of further tasks
	exclusive bool              // the same
}

var byFreeze = &modelv1.VolumeSnapshot{Method: volumespec.SnapshotFreeze, MaxPause: int64(volumespec.LongestMaxPause)}

func byCommand(text string) *modelv1.VolumeSnapshot {
	return &modelv1.VolumeSnapshot{Method: volumespec.SnapshotCommand, Command: script(text).Args}
}

func (h *snapshotHost) path(name string) string {
	return filepath.Join(h.Dir, "volumes", h.volume, name)
}

func (h *snapshotHost) snapshots() int {
	found, _ := os.ReadDir(h.path("snapshots"))
	return len(found)
}

func (h *snapshotHost) awaitFile(name string) {
	h.eventually("the volume has "+name, func() bool { return unix.Access(h.path("_data/"+name), unix.F_OK) == nil })
}

var snapshotHistory = id.New()

func (h *snapshotHost) task(tmpl *modelv1.TaskTemplate, snapshot *modelv1.VolumeSnapshot) (exec.Spec, exec.Controller) {
	tmpl.Container.Mounts = []*modelv1.Mount{volumeMount(h.volume, "/v")}
	tmpl.Container.Mounts[0].VolumeSnapshot = snapshot
	spec, team := h.spec(tmpl), h.team
	spec.Pins, spec.Exclusive = map[string]exec.Pin{h.volume: h.pin}, h.exclusive
	spec.Team = func() *modelv1.TeamSpec { return team }
	spec.History = func() id.ID { return snapshotHistory }
	spec.Assigned = func(task id.ID) (exec.Spec, bool) { other, ok := h.specs[task]; return other, ok }
	h.specs[spec.Task] = spec
	c := h.runtime.Task(spec)
	h.t.Cleanup(func() { h.must(c.Remove(h.ctx)) })
	return spec, c
}

func (h *snapshotHost) writer(first string) (exec.Spec, exec.Controller) {
	spec, c := h.task(shell("cd /v; "+first+"; echo >ready; "+forever), nil)
	h.must(errors.Join(c.Prepare(h.ctx), c.Start(h.ctx)))
	h.awaitFile("ready")
	return spec, c
}

func (h *snapshotHost) wantRejection(err error, text string) {
	h.t.Helper()
	if !errors.Is(err, taskstate.ErrRejected) || !strings.Contains(err.Error(), text) {
		h.t.Errorf("got %v, want a rejection with %q", err, text)
	}
}

func (h *snapshotHost) showsFiles() {
	h.team = &modelv1.TeamSpec{Name: "shop", Stacks: []string{"shop"}}
	h.writer("echo >table; busybox chown 100001 table; busybox chown 70 .; busybox chmod 700 . table")
	for method, want := range map[*modelv1.VolumeSnapshot]string{
		byFreeze: "old", byCommand("busybox tar c -C /v ."): "old", {Method: volumespec.SnapshotNone}: "new",
	} {
		h.must(os.WriteFile(h.path("_data/table"), []byte("old"), 0))
		spec, job := h.task(private(shell("echo $SKEP_SNAPSHOT; stat -c %u:%a /v /v/table; cat /v/table; { echo >/v/x; } 2>/dev/null")), method)
		h.must(errors.Join(job.Prepare(h.ctx), os.WriteFile(h.path("_data/table"), []byte("new"), 0), job.Start(h.ctx)))
		end, err := job.Wait(h.ctx)
		variable, got, _ := strings.Cut(h.printed(spec), "\n")
		var report volumespec.SnapshotReport
		h.must(errors.Join(err, json.Unmarshal([]byte(variable), &report)))
		if want = "70:700\n100001:700\n" + want; got != want || end.Code == 0 {
			h.t.Errorf("%v: printed %q with code %d, want %q and a failed write", method, got, end.Code, want)
		}
		if report.Pause > 0 != (method == byFreeze) || !slices.Equal(report.HighIDs, []uint32{100001}) {
			h.t.Errorf("%v: report %+v, want the owner, and a pause only for a freeze", method, report)
		}
		if len(report.Data) != 1 || report.Data["/v"] != h.pin.ID.String() || report.History != snapshotHistory.String() {
			h.t.Errorf("%v: report %+v, want the data %s at /v, and the history %s", method, report, h.pin.ID, snapshotHistory)
		}
	}
}

func (h *snapshotHost) namesCauses() {
	fails := func(method *modelv1.VolumeSnapshot, text string) {
		h.t.Helper()
		_, job := h.task(private(shell("true")), method)
		h.wantRejection(job.Prepare(h.ctx), text)
	}
	fails(byFreeze, "its data is missing")
	_, writer := h.writer("true")
	fails(&modelv1.VolumeSnapshot{Method: volumespec.SnapshotFreeze, MaxPause: 1}, "raise --max-pause")
	fails(byCommand("busybox tar c -C /v .; busybox seq 9999 >&2; echo no WAL >&2; exit 3"), `code 3: error output "no WAL"`)
	fails(byCommand("echo nothing to do >&2"), `no complete tar archive: error output "nothing to do"`)
	fails(byCommand("busybox yes"), "no complete tar archive")
	h.team = &modelv1.TeamSpec{Name: "shop", Stacks: []string{"shop"}}
	fails(byFreeze, "outside of team shop")
	fails(byCommand("true"), "outside of team shop")
	h.must(writer.Shutdown(h.ctx))
	fails(byCommand("true"), "there are 0")
	for owner := 100_000; owner <= 100_032; owner++ {
		dir := h.path(fmt.Sprint("_data/", owner))
		h.must(errors.Join(os.Mkdir(dir, 0o700), os.Chown(dir, owner, 0)))
	}
	fails(byFreeze, "more than 32 users")
}

func (h *snapshotHost) killsCommand() {
	_, writer := h.writer("true")
	_, job := h.task(shell("true"), byCommand("echo $$ >/v/pid; echo >/v/began; exec sleep 600"))
	ctx, stop := context.WithCancel(h.ctx)
	result := make(chan error, 1)
	go func() { result <- job.Prepare(ctx) }()
	h.awaitFile("began")
	stop()
	err := <-result
	if exit, _ := h.exec(writer, script("kill -0 $(cat /v/pid)")); !errors.Is(err, context.Canceled) || exit.Code == 0 {
		h.t.Errorf("Prepare returned %v, and the command runs: %v; want both ended", err, exit.Code == 0)
	}
}

func (h *snapshotHost) reboots() {
	h.writer("true")
	_, job := h.task(shell("true"), byFreeze)
	if h.must(job.PrepareHeld(h.ctx)); h.snapshots() > 0 {
		h.t.Error("a held task has a snapshot")
	}
	h.must(errors.Join(job.Prepare(h.ctx), os.RemoveAll(filepath.Join(h.Dir, "agent", "volume-snapshots"))))
	h.wantRejection(job.Start(h.ctx), "after a reboot")
	ended, stop := context.WithCancel(h.ctx)
	stop()
	h.must(h.newRuntime(h.cluster, h.node).Run(ended))
}

func (h *snapshotHost) fillsDisk() {
	h.must(errors.Join(os.MkdirAll(h.path(""), 0o700), unix.Mount("tmpfs", h.path(""), "tmpfs", 0, "size=4M")))
	h.t.Cleanup(func() { unix.Unmount(h.path(""), unix.MNT_DETACH) })
	h.writer("true")
	_, job := h.task(shell(forever), byFreeze)
	h.must(errors.Join(job.Prepare(h.ctx), job.Start(h.ctx), os.WriteFile(h.path("_data/table"), make([]byte, 3950<<10), 0o600)))
	if end, err := job.Wait(h.ctx); !strings.Contains(end.Unhealthy, "5 % of the disk") {
		h.t.Errorf("the job ended with %+v, %v; want the disk as its reason", end, err)
	}
	_, next := h.task(shell("true"), byFreeze)
	h.wantRejection(next.Prepare(h.ctx), "too little disk space")
}

func (h *snapshotHost) pauses() {
	_, job := h.task(shell("true"), byFreeze)
	_, late := h.task(shell("echo >/v/late"), nil)
	h.exclusive = true
	spec, writer := h.writer("(until [ -e paused ]; do sleep 0.01; done; echo >ran) & true")
	h.must(late.Prepare(h.ctx))
	pid, started := h.containerPID(spec), make(chan error, 1)
	h.must(containerd.WhilePaused(h.ctx, job, h.volume, func() {
		began := time.Now()
		h.must(os.WriteFile(h.path("_data/paused"), nil, 0o600))
		go func() { started <- late.Start(h.ctx) }()
		brief, stop := context.WithTimeout(h.ctx, time.Second)
		defer stop()
		if _, err := writer.Exec(brief, script("true")); !errors.Is(err, context.DeadlineExceeded) || len(started) > 0 {
			h.t.Errorf("Exec returned %v, and %d writers have started; want both to wait", err, len(started))
		}
		listed, err := h.runtime.List(h.ctx)
		health, healthErr := writer.Health(h.ctx)
		h.must(errors.Join(err, healthErr))
		runs := slices.ContainsFunc(listed, func(c exec.Container) bool { return c.Task == spec.Task && c.Running && !c.Silent })
		if !runs || !writer.HasProcesses() || health.Pauses.Last.Before(began) {
			h.t.Errorf("listed %+v with %+v, want a running and paused writer", listed, health.Pauses)
		}
		h.guards.(*guard.Manager).Renew(exec.Lease{Ended: spec.CreatedIndex}, func(id.ID) bool { return true })
		h.eventually("the writer has got SIGKILL", func() bool {
			status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
			_, mask, _ := strings.Cut(string(status), "ShdPnd:")
			var pending uint64
			fmt.Sscanf(mask, "%x", &pending)
			return err != nil || pending&(1<<(unix.SIGKILL-1)) != 0
		})
	}))
	end, err := writer.Wait(h.ctx)
	if _, missing := os.Stat(h.path("_data/ran")); end.Code != 137 || missing == nil {
		h.t.Errorf("the writer ended with %+v, %v, and has continued: %v; want only a kill", end, err, missing == nil)
	}
	h.must(<-started)
	h.awaitFile("late")
}

func (h *snapshotHost) pausesChecks() {
	_, job := h.task(shell("true"), byFreeze)
	spec, _ := h.task(checked(shell(forever)), nil)
	spec.Template.Container.Mounts = append(spec.Template.Container.Mounts, hostLibraries()...)
	_, helper := h.startHelped(spec)
	defer helper.Close()
	h.check(helper, "true")
	h.must(containerd.WhilePaused(h.ctx, job, h.volume, func() {
		brief, stop := context.WithTimeout(h.ctx, 100*time.Millisecond)
		defer stop()
		if exit, err := helper.Run(brief, []string{"true"}, io.Discard); !errors.Is(err, context.DeadlineExceeded) {
			h.t.Errorf("a check during the pause gives %+v, %v; want that it waits", exit, err)
		}
	}))
	if got := h.check(helper, "false"); got != "1 " {
		h.t.Errorf("the check after the pause gives %q, want its own exit from the same helper", got)
	}
}
