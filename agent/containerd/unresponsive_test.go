package containerd_test

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/skep-project/skep/agent/detached"
	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/id"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestAContainerWithAStoppedShimIsListedAndStoppedByForce(t *testing.T) {
	th := newTestHost(t)
	tmpl := shell("trap ': >/data/signalled' USR1; echo started; while :; do sleep 0.05; done")
	tmpl.Container.StopSignal, tmpl.Container.StopGracePeriod = "SIGUSR1", int64(time.Second)
	dir := t.TempDir()
	tmpl.Container.Mounts = []*modelv1.Mount{{Type: modelv1.MountType_MOUNT_TYPE_BIND, Source: dir, Target: "/data"}}
	spec, c := th.start(tmpl)
	other, neighbour := th.start(shell("sleep 1000"))
	th.eventually("the program handles its signal", func() bool { return strings.Contains(th.printed(spec), "started") })
	shim, err := detached.Open(th.stopShim(spec))
	th.must(err)
	defer shim.Release()
	defer shim.Signal(syscall.SIGCONT)

	all, err := th.runtime.List(th.ctx)
	if err != nil || len(all) != 2 || slices.ContainsFunc(all, func(l exec.Container) bool { return !l.Running || l.Silent == (l.Task == other.Task) }) {
		t.Errorf("listed %+v, %v; want two that run, and only %s silent", all, err, spec.Task)
	}
	left, err := th.newRuntime(th.cluster, id.New()).Leftovers(th.ctx)
	if err != nil || len(left) != 2 || !left[0].Running || !left[1].Running {
		t.Errorf("leftovers %+v, %v; want two that run", left, err)
	}

	began := time.Now()
	th.must(c.ForceStop(th.ctx))
	took := time.Since(began)
	if _, err := os.Stat(filepath.Join(dir, "signalled")); err != nil || took < spec.StopGrace() {
		t.Errorf("the stop took %v, %v; want the stop signal and %v", took, err, spec.StopGrace())
	}
	if c.HasProcesses() || !neighbour.HasProcesses() {
		t.Errorf("processes: %v, and of the neighbour: %v; want only those of the neighbour", c.HasProcesses(), neighbour.HasProcesses())
	}
	th.eventually("the container is shut down", func() bool { return c.Shutdown(th.ctx) == nil })
}
