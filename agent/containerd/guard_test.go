package containerd_test

import (
	"context"
	"encoding/binary"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skep-project/skep/agent/detached"
	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/agent/guard"
	"github.com/skep-project/skep/agent/guard/guardinit"
	"github.com/skep-project/skep/agent/guard/guardtest"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// guarded returns the guards of a host whose runtime uses them.
func guarded(t *testing.T, th *testHost) *guard.Manager {
	t.Helper()
	guards := guardtest.New(t, filepath.Join(th.Dir, "run"), guardtest.Program(t))
	th.guards = guards
	th.runtime = th.newRuntime(th.cluster, th.node)
	return guards
}

func renew(guards *guard.Manager, stop, kill time.Duration) {
	now := exec.Uptime()
	guards.Renew(exec.Lease{Stop: now + stop, Kill: now + kill}, func(id.ID) bool { return true })
}

func (th *testHost) exclusive(tmpl *modelv1.TaskTemplate) (exec.Spec, exec.Controller) {
	th.t.Helper()
	spec := th.spec(tmpl)
	spec.Exclusive = true
	c := th.runtime.Task(spec)
	th.must(c.Prepare(th.ctx))
	return spec, c
}

func TestAContainerOfAnExclusiveServiceEndsWithItsLease(t *testing.T) {
	th := newTestHost(t)
	guards := guarded(t, th)
	spec, c := th.exclusive(shell("trap 'echo term' TERM; echo fence $SKEP_FENCE; while :; do sleep 0.05; done"))
	renew(guards, 3*time.Second, 3500*time.Millisecond)
	th.must(c.Start(th.ctx))
	if exit, got := th.exec(c, script("cat /proc/1/comm; kill -KILL 1; echo ok")); exit.Code != 0 || got != "guard\nok\n" {
		t.Errorf("a process in the container printed %q and ended with %+v, want the guard as process 1", got, exit)
	}
	end, err := c.Wait(th.ctx)
	th.must(err)
	if got := th.printed(spec); end.Code != 137 || !strings.Contains(got, "fence 7") || !strings.Contains(got, "term") {
		t.Errorf("ended with %+v and printed %q, want code 137, the fencing token and the stop signal before", end, got)
	}
	th.must(c.Remove(th.ctx))
}

// TestAGuardedContainerStopsAsOthers also has the option for an init process, which the guard replaces.
func TestAGuardedContainerStopsAsOthers(t *testing.T) {
	th := newTestHost(t)
	guards := guarded(t, th)
	renew(guards, time.Minute, time.Minute)
	// The second process does not end by itself.
	tmpl := shell("(trap '' TERM; while :; do sleep 0.05; done) & trap 'exit 3' TERM; while :; do sleep 0.05; done")
	tmpl.Container.Init = true
	spec, c := th.exclusive(tmpl)
	th.must(c.Start(th.ctx))
	th.must(th.runtime.Task(spec).Start(th.ctx)) // a restarted agent adopts it
	th.must(c.Shutdown(th.ctx))
	end, err := c.Wait(th.ctx)
	th.must(err)
	if end.Code != 3 {
		t.Errorf("ended with %+v, want code 3 of its own program", end)
	}
	if left, err := guards.End(th.ctx, spec.Task); err != nil || left.IsZero() {
		t.Errorf("End = %v, %v; want the end of its lease", left, err)
	}
	th.must(c.Remove(th.ctx))
}

func TestWithoutGuardsAnExclusiveServiceIsRejected(t *testing.T) {
	th := newTestHost(t)
	spec := th.spec(shell("true"))
	spec.Exclusive = true
	if err := th.runtime.Task(spec).Prepare(th.ctx); !errors.Is(err, taskstate.ErrRejected) {
		t.Errorf("Prepare = %v, want ErrRejected", err)
	}
}

// TestAGuardGivesItsContainerNoWayToTheHost also if the container may trace processes, and so sees everything of process 1.
func TestAGuardGivesItsContainerNoWayToTheHost(t *testing.T) {
	th := newTestHost(t)
	guards := guarded(t, th)
	renew(guards, time.Minute, time.Minute)
	tmpl := shell(forever)
	tmpl.Container.CapAdd = []string{"SYS_PTRACE"}
	_, c := th.exclusive(tmpl)
	th.must(c.Start(th.ctx))
	const look = `cd /proc/1; echo root/* fd/*; busybox readlink cwd; for f in exe root/guard root/new /run/skep/fence; do (echo x >>$f) 2>/dev/null && echo changed $f; done
read pid </run/skep/pid; kill -0 $pid && busybox readlink /proc/$pid/exe; read until </run/skep/lease-until; read now idle </proc/uptime
[ ${until%.*} -gt ${now%.*} ] && echo leased until later; echo fence $(cat /run/skep/fence) $SKEP_FENCE`
	const want = "root/guard fd/*\n/\n/bin/busybox\nleased until later\nfence 7 7\n"
	if exit, got := th.exec(c, script(look)); exit.Code != 0 || got != want {
		t.Errorf("the container prints %q and ends with %+v, want %q", got, exit, want)
	}
	th.must(c.Remove(th.ctx))
}

// lostGuards are the guards of a node whose tasks the managers have given up.
type lostGuards struct{ *guard.Manager }

func (lostGuards) Start(context.Context, id.ID, uint64) error {
	return taskstate.Reject(errors.New("given up"))
}

// TestWithoutALeaseAContainerUsesNoVolume: the next container of its slot can use it on another host.
func TestWithoutALeaseAContainerUsesNoVolume(t *testing.T) {
	th := newTestHost(t)
	th.guards = lostGuards{guarded(t, th)}
	tmpl := shell("true")
	tmpl.Container.Mounts = []*modelv1.Mount{{Type: modelv1.MountType_MOUNT_TYPE_VOLUME, Source: "data", Target: "/data"}}
	spec := th.spec(tmpl)
	spec.Exclusive = true
	if err := th.newRuntime(th.cluster, th.node).Task(spec).Prepare(th.ctx); !errors.Is(err, taskstate.ErrRejected) {
		t.Errorf("Prepare = %v, want ErrRejected", err)
	}
	if _, err := os.Stat(filepath.Join(th.Dir, "volumes", "data")); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the volume: %v, want none", err)
	}
}

// shortGuards are guards whose first one ends before its container starts, as at the end of a lease.
type shortGuards struct {
	*guard.Manager
	runDir string
	ended  bool
}

func (g *shortGuards) Start(ctx context.Context, task id.ID, createdIndex uint64) error {
	if err := g.Manager.Start(ctx, task, createdIndex); err != nil || g.ended {
		return err
	}
	g.ended = true
	lease, err := os.ReadFile(filepath.Join(g.runDir, "guards", task.String(), "lease"))
	if err != nil {
		return err
	}
	p, err := detached.Open(int(binary.NativeEndian.Uint64(lease[8*guardinit.Guard:])))
	if err != nil {
		return err
	}
	return p.Kill()
}

// TestAContainerWhoseLeaseEndedBeforeItsStartGetsAnotherOne: the failure of runc is not a fault of the task.
func TestAContainerWhoseLeaseEndedBeforeItsStartGetsAnotherOne(t *testing.T) {
	th := newTestHost(t)
	guards := guarded(t, th)
	renew(guards, time.Minute, time.Minute)
	th.guards = &shortGuards{Manager: guards, runDir: filepath.Join(th.Dir, "run")}
	th.runtime = th.newRuntime(th.cluster, th.node)
	_, c := th.exclusive(shell("exit 4"))
	if err := c.Start(th.ctx); err == nil || errors.Is(err, taskstate.ErrRejected) {
		t.Errorf("Start after the end of the guard = %v, want an error that allows another attempt", err)
	}
	th.must(c.Start(th.ctx))
	if end, err := c.Wait(th.ctx); err != nil || end.Code != 4 {
		t.Errorf("the container ended with %+v, %v; want code 4", end, err)
	}
	th.must(c.Remove(th.ctx))
}
