package containerd_test

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	v1 "github.com/google/go-containerregistry/pkg/v1"

	"github.com/skep-project/skep/agent/containerd/containerdtest"
	"github.com/skep-project/skep/agent/volume"
	"github.com/skep-project/skep/internal/taskstate"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func volumeMount(name, target string) *modelv1.Mount {
	return &modelv1.Mount{Type: modelv1.MountType_MOUNT_TYPE_VOLUME, Source: name, Target: target}
}

// TestAVolumeHasTheContentOfTheImageAndOutlivesItsTask also checks volume-nocopy and the owner and mode
// of an empty directory.
func TestAVolumeHasTheContentOfTheImageAndOutlivesItsTask(t *testing.T) {
	th := newTestHost(t)
	tmpl := shell("grep app /etc/passwd; stat -c %a /tmp; ls /bare; echo rows > /etc/table")
	tmpl.Container.Mounts = []*modelv1.Mount{volumeMount("conf", "/etc"), volumeMount("scratch", "/tmp"), volumeMount("bare", "/bare")}
	tmpl.Container.Mounts[2].VolumeNocopy = true
	spec, c := th.start(tmpl)
	end, err := c.Wait(th.ctx)
	th.must(err)
	if got := th.printed(spec); end.Code != 0 || got != "app:x:1000:2000::/tmp:/bin/sh\n1777\n" {
		t.Errorf("exit %d, printed %q, want the file of the image and the mode of its directory", end.Code, got)
	}
	th.must(c.Remove(th.ctx))
	next := shell("cat /data/table; ls /data/passwd; { echo x > /data/table; } 2>/dev/null")
	next.Container.Mounts = []*modelv1.Mount{volumeMount("conf", "/data")}
	next.Container.Mounts[0].ReadOnly = true
	if end, got := th.run(next); end.Code == 0 || !strings.HasPrefix(got, "rows\n/data/passwd\n") {
		t.Errorf("exit %d, printed %q, want the data of the first task, read-only", end.Code, got)
	}
}

// TestAVolumeThatTheImageDeclaresIsKeptOnlyIfItsTaskHasWrittenIt runs a container with a read-only root file system. One of
// the volumes is in a mount of the service, which gets the data instead.
func TestAVolumeThatTheImageDeclaresIsKeptOnlyIfItsTaskHasWrittenIt(t *testing.T) {
	th := newTestHost(t)
	server := containerdtest.NewRegistry(t, nil)
	containerdtest.Alias(t, th.HostsDir, "declares.test", server.URL)
	containerdtest.Push(t, server, "box:1", containerdtest.Busybox(t, func(c *v1.Config) {
		c.Volumes = map[string]struct{}{"/tmp": {}, "/bin": {}, "/etc/": {}, "/mnt/db": {}, "/proc/x": {}, "/": {}}
	}))
	tmpl := shell("mkdir -p /mnt/db && echo row > /mnt/db/table && stat -c %a /tmp && grep -c app /etc/passwd && grep -q localhost /etc/hosts && echo 1 && { echo x > /tmp/x; } 2>/dev/null")
	tmpl.Container.Image, tmpl.Container.ReadOnly = "declares.test/box:1", true
	tmpl.Container.Mounts = []*modelv1.Mount{volumeMount("data", "/mnt")}
	for defaults, code := range []int32{1, 0} {
		tmpl.Defaults = uint32(defaults)
		spec, c := th.start(tmpl)
		end, err := c.Wait(th.ctx)
		th.must(err)
		if got := th.printed(spec); end.Code != code || !strings.HasPrefix(got, "1777\n1\n1\n") {
			t.Errorf("defaults %d: exit %d, printed %q; want exit %d, the mode and file of the image, and the hosts of the task", defaults, end.Code, got, code)
		}
		th.must(c.Remove(th.ctx))
	}
	volumes := volume.New(filepath.Join(th.Dir, "volumes"))
	ctx, stop := context.WithCancel(th.ctx)
	var keeping sync.WaitGroup
	keeping.Go(func() { volumes.Run(ctx, slog.New(slog.DiscardHandler)) })
	defer keeping.Wait()
	defer stop()
	var kept []string
	th.eventually("the anonymous volumes are kept or deleted", func() bool {
		resp, err := volumes.List(ctx, &dispatchv1.ListVolumesRequest{})
		th.must(err)
		kept = nil
		for _, v := range resp.GetVolumes() {
			if v.GetAnonymous() {
				kept = append(kept, v.GetKept().GetTarget())
			}
		}
		return !slices.Contains(kept, "")
	})
	if slices.Sort(kept); !slices.Equal(kept, []string{"/etc", "/tmp"}) { // runc has created /etc/hosts, to mount a file there
		t.Errorf("the node keeps the volumes of %v, want /etc and /tmp, but not the unchanged /bin", kept)
	}
	if text, err := os.ReadFile(filepath.Join(th.Dir, "volumes", "data", "_data", "db", "table")); string(text) != "row\n" {
		t.Errorf("the volume of the service has %q, %v; want the row", text, err)
	}
}

// TestAPartOfAVolumeIsMounted checks volume-subpath, also with a link that leads out of the volume.
func TestAPartOfAVolumeIsMounted(t *testing.T) {
	th := newTestHost(t)
	first := shell("mkdir -p /v/a/b; echo inside > /v/a/b/file; ln -s /etc /v/out")
	first.Container.Mounts = []*modelv1.Mount{volumeMount("tree", "/v")}
	th.run(first)
	part := func(path string) *modelv1.TaskTemplate {
		tmpl := shell("cat /part/file 2>/dev/null || cat /part")
		tmpl.Container.Mounts = []*modelv1.Mount{volumeMount("tree", "/part")}
		tmpl.Container.Mounts[0].VolumeSubpath = path
		return tmpl
	}
	for _, path := range []string{"a/b", "a/b/file"} {
		spec, c := th.start(part(path))
		_, err := c.Wait(th.ctx)
		th.must(err)
		if got := th.printed(spec); !strings.HasSuffix(got, "inside\n") {
			t.Errorf("volume-subpath %s: printed %q, want the file", path, got)
		}
		if mounted(t, filepath.Join(th.Dir, "agent")) {
			t.Errorf("volume-subpath %s: the host still has the volume mounted", path)
		}
		th.must(c.Remove(th.ctx))
	}
	for _, path := range []string{"none", "out"} {
		if err := th.runtime.Task(th.spec(part(path))).Prepare(th.ctx); !errors.Is(err, taskstate.ErrRejected) || !strings.Contains(err.Error(), "must exist in the volume") {
			t.Errorf("volume-subpath %s: %v, want a rejection", path, err)
		}
	}
	if text, err := os.ReadFile(filepath.Join(th.Dir, "volumes", "tree", "_data", "a", "b", "file")); string(text) != "inside\n" {
		t.Errorf("after the tasks were removed, the volume has %q, %v", text, err)
	}
}

// TestAContainerThatNeverRanLeavesNoFileSystemMounted: the container stays for the history of its task, while the next task can
// mount the same disk on another host.
func TestAContainerThatNeverRanLeavesNoFileSystemMounted(t *testing.T) {
	th := newTestHost(t)
	for _, name := range []string{"prepared", "refused"} {
		tmpl := shell("true")
		tmpl.Container.Command = []string{"no-such-program"}
		tmpl.Container.Mounts = []*modelv1.Mount{volumeMount(name, "/data")}
		tmpl.Container.Mounts[0].VolumeOptions = map[string]string{"type": "tmpfs", "device": "tmpfs"}
		c, dir := th.runtime.Task(th.spec(tmpl)), filepath.Join(th.Dir, "volumes", name)
		th.must(c.Prepare(th.ctx))
		if name == "refused" {
			if err := c.Start(th.ctx); !errors.Is(err, taskstate.ErrRejected) {
				t.Errorf("the start of a missing program: %v, want a rejection", err)
			}
		}
		before := mounted(t, dir)
		th.must(c.Shutdown(th.ctx))
		if after := mounted(t, dir); !before || after {
			t.Errorf("%s: mounted before the shutdown: %v, after it: %v; want only before", name, before, after)
		}
		th.must(c.Remove(th.ctx))
	}
}
