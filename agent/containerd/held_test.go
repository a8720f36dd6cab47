package containerd_test

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// withVolume returns a template that prints a file of its volume.
func withVolume(name string) *modelv1.TaskTemplate {
	tmpl := shell("grep -c app /etc/passwd")
	tmpl.Container.Mounts = []*modelv1.Mount{volumeMount(name, "/etc")}
	return tmpl
}

func (th *testHost) prune() []string {
	th.t.Helper()
	removed, _, err := th.newRuntime(th.cluster, th.node).PruneImages(th.ctx, true, false)
	th.must(err)
	return names(removed)
}

// TestAHeldTaskTouchesNoVolumeThatItsPredecessorCanUse also has a volume without a name, whose options name a file system.
func TestAHeldTaskTouchesNoVolumeThatItsPredecessorCanUse(t *testing.T) {
	th := newTestHost(t)
	device := withVolume("")
	device.Container.Mounts[0].VolumeOptions = map[string]string{"type": "tmpfs", "device": "tmpfs"}
	for _, tmpl := range []*modelv1.TaskTemplate{device, withVolume("conf")} {
		spec := th.spec(tmpl)
		c := th.runtime.Task(spec)
		th.must(c.PrepareHeld(th.ctx))
		if found, err := os.ReadDir(filepath.Join(th.Dir, "volumes")); len(found) > 0 || err != nil && !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("before the release, the node has the volumes %v, %v; want none", found, err)
		}
		th.must(errors.Join(c.Prepare(th.ctx), c.Start(th.ctx)))
		_, err := c.Wait(th.ctx)
		if got := th.printed(spec); err != nil || got != "1\n" {
			t.Errorf("after the release, the task printed %q, %v; want the content of the image in its volume", got, err)
		}
		th.must(c.Remove(th.ctx))
	}
}

func TestAHeldTaskKeepsItsImageUntilItEnds(t *testing.T) {
	th := newTestHost(t)
	for name, tmpl := range map[string]*modelv1.TaskTemplate{"with a volume": withVolume("conf"), "without a volume": shell("true")} {
		c := th.runtime.Task(th.spec(tmpl))
		th.must(c.PrepareHeld(th.ctx))
		if removed := th.prune(); len(removed) > 0 {
			t.Errorf("%s: removed %v while the task is held", name, removed)
		}
		th.must(c.Shutdown(th.ctx))
		if removed := th.prune(); !slices.Equal(removed, []string{"box:1"}) {
			t.Errorf("%s: removed %v after the shutdown, want its image", name, removed)
		}
		th.must(c.Remove(th.ctx))
	}
}

func TestAReleasedTaskPullsAnImageThatAnotherProgramHasRemoved(t *testing.T) {
	th := newTestHost(t)
	c := th.runtime.Task(th.spec(withVolume("conf")))
	th.must(c.PrepareHeld(th.ctx))
	other, own := th.containerd()
	th.must(other.ImageService().Delete(own, box))
	th.must(errors.Join(c.Prepare(th.ctx), c.Start(th.ctx)))
	_, err := c.Wait(th.ctx)
	th.must(err)
	if removed := th.prune(); !slices.Equal(removed, []string{"box:1"}) {
		t.Errorf("removed %v after the end of the task, want its image", removed)
	}
}

// TestAHeldTaskOfAnExclusiveServiceStartsNoGuard runs on a node without a lease, for which a guard would wait.
func TestAHeldTaskOfAnExclusiveServiceStartsNoGuard(t *testing.T) {
	th := newTestHost(t)
	guards := guarded(t, th)
	for _, volume := range []string{"conf", ""} {
		spec := th.spec(withVolume(volume))
		spec.Exclusive = true
		th.must(th.runtime.Task(spec).PrepareHeld(th.ctx))
		if guards.Runs(th.ctx, spec.Task) {
			t.Errorf("volume %q: the held task has a guard", volume)
		}
	}
}

func TestAHeldTaskWithoutItsProgramIsRejected(t *testing.T) {
	th := newTestHost(t)
	withInit := shell("")
	withInit.Container.Init = true
	for name, tmpl := range map[string]*modelv1.TaskTemplate{"plain": shell(""), "with an init process": withInit, "with a volume": withVolume("conf")} {
		tmpl.Container.Command = []string{"/srv2"}
		c := th.runtime.Task(th.spec(tmpl))
		if err := c.PrepareHeld(th.ctx); !errors.Is(err, taskstate.ErrRejected) || !strings.Contains(err.Error(), `program "/srv2": no such file`) {
			t.Errorf("%s: got %v, want a rejection that names the program", name, err)
		}
		th.must(c.Remove(th.ctx))
	}
}

// TestAHeldTaskIsRejectedForAFaultThatWouldFailItsStart also starts each task without the checks, to compare them with runc.
func TestAHeldTaskIsRejectedForAFaultThatWouldFailItsStart(t *testing.T) {
	th := newTestHost(t)
	file := filepath.Join(th.Dir, "file")
	th.must(os.WriteFile(file, nil, 0o600))
	bind := func(source, target string) []*modelv1.Mount {
		return []*modelv1.Mount{{Type: modelv1.MountType_MOUNT_TYPE_BIND, Source: source, Target: target}}
	}
	for want, fault := range map[string]*modelv1.ContainerSpec{
		"sysctl net.core.somaxcon":        {Sysctls: map[string]string{"net.core.somaxcon": "1024"}},
		"sysctl vm.none":                  {Sysctls: map[string]string{"vm.none": "1"}},
		`mount at "/bin"`:                 {Mounts: bind(file, "/bin")},
		`mount at "/etc/passwd"`:          {Mounts: bind(t.TempDir(), "/etc/passwd")},
		`user "nobody2"`:                  {User: "nobody2"},
		`user "app:none"`:                 {User: "app:none"},
		`groups ["none"]`:                 {Groups: []string{"none"}},
		`working directory "/etc/passwd"`: {Dir: "/etc/passwd"},
	} {
		tmpl := networked(shell("true"))
		proto.Merge(tmpl.Container, fault)
		stored := proto.CloneOf(tmpl)
		stored.Container.Mounts = append(stored.Container.Mounts, volumeMount("data", "/data"))
		for name, held := range map[string]*modelv1.TaskTemplate{"without a volume": tmpl, "with a volume": stored} {
			c := th.runtime.Task(th.spec(held))
			if err := c.PrepareHeld(th.ctx); !errors.Is(err, taskstate.ErrRejected) || !strings.Contains(err.Error(), want) {
				t.Errorf("%s: got %v, want a rejection with %s", name, err, want)
			}
			th.must(c.Remove(th.ctx))
		}
		c := th.runtime.Task(th.spec(tmpl))
		if c.Prepare(th.ctx) == nil && c.Start(th.ctx) == nil {
			t.Errorf("%s: the task starts without the checks", want)
		}
		th.must(c.Remove(th.ctx))
	}
}

func TestAHeldTaskWithAVolumeCanHaveAnyUserThatStarts(t *testing.T) {
	th := newTestHost(t)
	for _, user := range []string{"", "app", "app:", ":", "4711", "4711:4712", "app:4712"} {
		tmpl := withVolume("conf")
		tmpl.Defaults, tmpl.Container.User, tmpl.Container.Groups = 2, user, []string{"4713"}
		c := th.runtime.Task(th.spec(tmpl))
		if err := c.PrepareHeld(th.ctx); err != nil {
			t.Errorf("user %q: %v", user, err)
		}
		th.must(c.Remove(th.ctx))
	}
}

// TestAHeldTaskIsRejectedExactlyIfItsUserCannotRunAConfig compares the preparation with a start that has none.
func TestAHeldTaskIsRejectedExactlyIfItsUserCannotRunAConfig(t *testing.T) {
	th := newTestHost(t)
	script := id.New()
	for name, tt := range map[string]struct {
		user           string
		mode, uid, gid uint32
		drop           []string
		runs           bool
	}{
		"the default mode":          {mode: 0o444},
		"a mode for all":            {user: "1000:1000", mode: 0o555, runs: true},
		"the owner":                 {user: "1000:1000", mode: 0o500, uid: 1000, runs: true},
		"the group":                 {user: "1000:1001", mode: 0o550, gid: 1001, runs: true},
		"another user":              {user: "1000:1000", mode: 0o550},
		"a user who may only read":  {user: "1000:1000", mode: 0o544, runs: true},
		"root":                      {mode: 0o500, uid: 1000, gid: 1000, runs: true},
		"root without capabilities": {mode: 0o544, uid: 1000, gid: 1000, drop: []string{"ALL"}},
	} {
		tmpl := shell("")
		tmpl.Container.Command, tmpl.Container.Args, tmpl.Container.User, tmpl.Container.CapDrop = []string{"/run.sh"}, nil, tt.user, tt.drop
		tmpl.Configs = []*modelv1.FileReference{{File: script.Bytes(), Name: "run", Target: "/run.sh", Mode: &tt.mode, Uid: tt.uid, Gid: tt.gid}}
		controller := func() exec.Controller {
			spec := th.spec(tmpl)
			spec.ReadFile = fileReader(map[id.ID]string{script: "#!/bin/sh\ntrue\n"})
			return th.runtime.Task(spec)
		}
		held, direct := controller(), controller()
		err := held.PrepareHeld(th.ctx)
		if rejected := errors.Is(err, taskstate.ErrRejected) && strings.Contains(err.Error(), "may not execute secret or config run"); rejected == tt.runs || tt.runs && err != nil {
			t.Errorf("%s: the preparation returns %v, want a rejection: %t", name, err, !tt.runs)
		}
		var exit exec.Exit
		if err = errors.Join(direct.Prepare(th.ctx), direct.Start(th.ctx)); err == nil {
			exit, err = direct.Wait(th.ctx)
		}
		if (err == nil && exit.Code == 0) != tt.runs {
			t.Errorf("%s: the start ends with %+v, %v; want a success: %t", name, exit, err, tt.runs)
		}
		th.must(errors.Join(held.Remove(th.ctx), direct.Remove(th.ctx)))
	}
}
