package containerd_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/agent/containerd"
	"github.com/skep-project/skep/agent/containerd/containerdtest"
	"github.com/skep-project/skep/agent/csi"
	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// csiHost is a host with a directory for the driver "disks".
type csiHost struct {
	*testHost
	dir    containerd.CSIDir
	volume string
}

// TestCSIContainers shares one containerd among its parts, because a start takes seconds.
func TestCSIContainers(t *testing.T) {
	if containerdtest.RanInOpenRoot(t) {
		return
	}
	th := newTestHost(t)
	for name, test := range map[string]func(*testing.T, csiHost){
		"the mount of a node plugin reaches the host and outlives it": mountOutlivesPlugin,
		"the processes of a node plugin are listed and ended":         pluginProcessesEnd,
		"a controller in a user namespace can create its socket":      controllerWritesToItsDirectory,
		"the task of a team gets no rights of a plugin":               teamRunsNoPlugin,
		"the user of an image can write to a new volume":              userWritesToNewVolume,
		"a held task needs no volume":                                 heldTaskNeedsNoVolume,
	} {
		t.Run(name, func(t *testing.T) {
			own := *th
			own.t = t
			h := csiHost{testHost: &own, dir: containerd.CSIDir(filepath.Join(th.Dir, id.New().String()))}
			h.volume = h.dir.VolumeDir(id.ID{})
			h.must(errors.Join(os.MkdirAll(h.volume, 0o755), csi.HostMounts{}.Share(string(h.dir))))
			test(t, h)
		})
	}
}

func (h csiHost) spec(tmpl *modelv1.TaskTemplate) exec.Spec {
	spec := h.testHost.spec(tmpl)
	spec.CSI, spec.ClusterVolumes = h.dir, map[string]id.ID{"data": id.New()}
	return spec
}

func (h csiHost) start(tmpl *modelv1.TaskTemplate) (exec.Spec, exec.Controller) {
	spec := h.spec(tmpl)
	c := h.runtime.Task(spec)
	h.must(c.Prepare(h.ctx))
	h.must(c.Start(h.ctx))
	return spec, c
}

// wantOutput runs a task to its end, and removes it.
func (h csiHost) wantOutput(tmpl *modelv1.TaskTemplate, want string) {
	h.t.Helper()
	spec, c := h.start(tmpl)
	_, err := c.Wait(h.ctx)
	if got := h.printed(spec); err != nil || !strings.Contains(got, want) {
		h.t.Errorf("printed %q, %v; want %q", got, err, want)
	}
	h.must(c.Remove(h.ctx))
}

func nodePlugin(script string) *modelv1.TaskTemplate {
	tmpl := shell(script)
	tmpl.Defaults, tmpl.Container.CsiNode, tmpl.Container.StopGracePeriod = 2, "disks", int64(time.Second)
	return tmpl
}

func mountOutlivesPlugin(t *testing.T, h csiHost) {
	var mounts csi.HostMounts
	if err := mounts.Probe(h.volume); !errors.Is(err, csi.ErrNoMount) {
		t.Errorf("a plain directory: got %v, want %v", err, csi.ErrNoMount)
	}
	h.wantOutput(nodePlugin(fmt.Sprintf("mount -t tmpfs none %[1]s && echo kept >%[1]s/file && cat /etc/hostname", h.volume)), "bench")
	h.wantOutput(nodePlugin("cat "+h.volume+"/file"), "kept")
	h.must(mounts.Probe(h.volume))
	h.wantOutput(nodePlugin("busybox umount "+h.volume+" && echo done"), "done")
	if err := mounts.Probe(h.volume); !errors.Is(err, csi.ErrNoMount) {
		t.Errorf("after the next plugin has unmounted it: got %v, want %v", err, csi.ErrNoMount)
	}
}

// TestOnASharedMountTheRemovalOfAPluginUnmountsNoVolume has containerd's directories on a shared mount too, as under systemd.
func TestOnASharedMountTheRemovalOfAPluginUnmountsNoVolume(t *testing.T) {
	containerdtest.Binaries(t)
	dir, err := os.MkdirTemp("", "")
	if err := errors.Join(err, os.Chmod(dir, 0o755), unix.Mount(dir, dir, "", unix.MS_BIND, ""), unix.Mount("", dir, "", unix.MS_SHARED, "")); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { unix.Unmount(dir, unix.MNT_DETACH); os.Remove(dir) })
	t.Setenv("TMPDIR", dir)
	h := csiHost{testHost: newTestHost(t)}
	h.dir = containerd.CSIDir(filepath.Join(h.Dir, "csi"))
	h.volume = h.dir.VolumeDir(id.ID{})
	h.must(os.MkdirAll(h.volume, 0o755))
	mountOutlivesPlugin(t, h)
}

func pluginProcessesEnd(t *testing.T, h csiHost) {
	spec, c := h.start(nodePlugin("trap '' TERM; busybox setsid sleep 600 & wait"))
	awaitProcesses := func(n int) {
		h.eventually(fmt.Sprint("the container has ", n, " processes"), func() bool { list, _ := h.runtime.Processes(spec.Task); return len(list) == n })
	}
	awaitProcesses(2)
	ctx, end := context.WithCancel(h.ctx)
	defer end()
	p, err := c.Exec(ctx, exec.ProcessSpec{ID: "extra", Args: []string{"sh", "-c", "sleep 600 & wait"}})
	h.must(err)
	awaitProcesses(4)
	end()
	p.Wait()
	awaitProcesses(2)
	if h.must(c.Shutdown(h.ctx)); c.HasProcesses() {
		t.Error("a process has outlived the container")
	}
	h.must(c.Remove(h.ctx))
}

func controllerWritesToItsDirectory(_ *testing.T, h csiHost) {
	tmpl := private(shell("touch /csi/csi.sock && echo $CSI_ENDPOINT"))
	tmpl.Container.CsiController, tmpl.Container.User, tmpl.Container.ReadOnly = "disks", "app", true
	h.wantOutput(tmpl, "unix:///csi/csi.sock")
}

func teamRunsNoPlugin(t *testing.T, h csiHost) {
	spec := h.spec(nodePlugin("true"))
	spec.Team = func() *modelv1.TeamSpec { return &modelv1.TeamSpec{Name: "shop"} }
	if err := h.runtime.Task(spec).Prepare(h.ctx); !errors.Is(err, taskstate.ErrRejected) || !strings.Contains(err.Error(), "cannot run a CSI driver") {
		t.Errorf("got %v, want a rejection of the driver", err)
	}
}

func withClusterVolume(tmpl *modelv1.TaskTemplate, readOnly bool) *modelv1.TaskTemplate {
	tmpl.Container.User = "app"
	tmpl.Container.Mounts = []*modelv1.Mount{{Type: modelv1.MountType_MOUNT_TYPE_CLUSTER, Source: "data", Target: "/tmp", ReadOnly: readOnly}}
	return tmpl
}

func userWritesToNewVolume(t *testing.T, h csiHost) {
	const script = "touch /tmp/table && echo written"
	h.wantOutput(withClusterVolume(shell(script), true), "Read-only")
	h.wantOutput(withClusterVolume(private(shell(script)), false), "written")
	if dir, file := ownerOf(t, h.volume), ownerOf(t, h.volume+"/table"); dir != 0 || file != 1000 {
		t.Errorf("the volume belongs to %d and its file to %d, want 0 and 1000", dir, file)
	}
	h.must(os.Chmod(h.volume, 0o700))
	h.wantOutput(withClusterVolume(shell(script), false), "Permission denied") // a volume with data keeps its mode
}

func heldTaskNeedsNoVolume(t *testing.T, h csiHost) {
	c := h.runtime.Task(h.spec(withClusterVolume(shell("true"), false)))
	h.must(c.PrepareHeld(h.ctx))
	if _, err := c.Health(h.ctx); !errors.Is(err, exec.ErrGone) {
		t.Errorf("got %v, want that no container exists", err)
	}
}
