package containerd_test

import (
	"archive/tar"
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/skep-project/skep/agent/containerd/containerdtest"
	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/agent/userns"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/tarcopy"
	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// withUserns returns the template with a network, the latest defaults and a user namespace.
func withUserns(mode modelv1.Userns, tmpl *modelv1.TaskTemplate) *modelv1.TaskTemplate {
	tmpl.Defaults, tmpl.Container.Userns = 2, mode
	return networked(tmpl)
}

func private(tmpl *modelv1.TaskTemplate) *modelv1.TaskTemplate {
	return withUserns(modelv1.Userns_USERNS_PRIVATE, tmpl)
}

func ownerOf(t *testing.T, path string) uint32 {
	t.Helper()
	info, err := os.Lstat(path)
	if err != nil {
		t.Fatal(err)
	}
	return info.Sys().(*syscall.Stat_t).Uid
}

// hostUser returns the user of a container's process on the host.
func (th *testHost) hostUser(t *testing.T, spec exec.Spec) uint32 {
	t.Helper()
	return ownerOf(t, fmt.Sprintf("/proc/%d", th.containerPID(spec)))
}

// TestUserNamespaces shares one containerd among its parts, because a start takes seconds.
func TestUserNamespaces(t *testing.T) {
	if containerdtest.RanInOpenRoot(t) {
		return
	}
	th := newTestHost(t)
	renew(guarded(t, th), time.Hour, time.Hour)
	for name, test := range map[string]func(*testing.T, *testHost){
		"root is another user in each task":            rootIsNobody,
		"volumes keep their owners in both modes":      volumesKeepOwners,
		"the container sees the same in both modes":    seesTheSame,
		"copies have the owners of the container":      copiesHaveOwners,
		"a mount without mapping must be read-only":    unmappedMounts,
		"root does not own the program of the node":    programStaysForeign,
		"high ids need their number":                   highIDs,
		"a created container starts after a reboot":    privateAfterReboot,
		"root cannot reach the guard":                  guardStaysOutside,
		"a node that cannot says why and runs no task": nodeWithoutUserns,
	} {
		t.Run(name, func(t *testing.T) {
			own := *th
			own.t = t
			test(t, &own)
		})
	}
}

func rootIsNobody(t *testing.T, th *testHost) {
	first, c := th.start(private(shell(forever)))
	second, _ := th.start(private(shell(forever)))
	a, b := th.hostUser(t, first), th.hostUser(t, second)
	if a == b || min(a, b) < userns.DefaultPool.First || !th.inNamespace(first) {
		t.Errorf("the roots of two tasks are the users %d and %d, want two of %v", a, b, userns.DefaultPool)
	}
	processes, err := th.runtime.Processes(first.Task)
	if err != nil || processes[0].UID != 0 {
		t.Errorf("got the processes %+v, %v; want user 0", processes, err)
	}
	th.must(c.Shutdown(th.ctx))
	for _, dir := range []string{"ids", "userns"} {
		if _, err := os.Lstat(filepath.Join(th.Dir, "agent", dir, first.Task.String())); err == nil {
			t.Errorf("an ended task has a file in %s", dir)
		}
		ownerOf(t, filepath.Join(th.Dir, "agent", dir, second.Task.String()))
	}
}

func volumesKeepOwners(t *testing.T, th *testHost) {
	const use = "cd /etc; echo x >>rows; mkdir -p sub; chown 1000:2000 rows; wc -l <rows; stat -c %u:%g . rows passwd sub"
	volume := &modelv1.Mount{Type: modelv1.MountType_MOUNT_TYPE_VOLUME, Source: "kept", Target: "/etc"}
	for i, mode := range []modelv1.Userns{modelv1.Userns_USERNS_PRIVATE, modelv1.Userns_USERNS_UNSPECIFIED, modelv1.Userns_USERNS_PRIVATE} {
		tmpl := withUserns(mode, shell(use))
		tmpl.Container.Mounts = []*modelv1.Mount{volume}
		if _, got := th.run(tmpl); got != fmt.Sprintln(i+1)+"0:0\n1000:2000\n0:0\n0:0\n" {
			t.Errorf("task %d with %v printed %q", i, mode, got)
		}
	}
	host := t.TempDir()
	tmpl := private(shell("touch /part/new /host/new"))
	tmpl.Container.Mounts = []*modelv1.Mount{
		{Type: modelv1.MountType_MOUNT_TYPE_VOLUME, Source: "kept", Target: "/part", VolumeSubpath: "sub"},
		{Type: modelv1.MountType_MOUNT_TYPE_BIND, Source: host, Target: "/host"},
	}
	if end, got := th.run(tmpl); end.Code != 0 {
		t.Fatalf("the task with a subpath printed %q", got)
	}
	data := filepath.Join(th.Dir, "volumes", "kept", "_data")
	for path, want := range map[string]uint32{data + "/rows": 1000, data + "/passwd": 0, data + "/sub/new": 0, host + "/new": 0} {
		if got := ownerOf(t, path); got != want {
			t.Errorf("%s belongs to %d, want %d", path, got, want)
		}
	}
}

func seesTheSame(t *testing.T, th *testHost) {
	const asApp = `/setuid/id -u; /capable/grep CapEff /proc/self/status; cat /run/secrets/key
		busybox httpd -p 80 -h /etc && busybox wget -qO- http://127.0.0.1/hostname; echo end; sleep 600`
	const asRoot = `id; stat -c '%n %u:%g' / /bin/busybox /etc/hosts /memory /run/secrets/key; cat /run/secrets/key >/dev/stdout`
	image, secret := th.privilegedImage(), id.New()
	var printed []string
	for _, mode := range []modelv1.Userns{modelv1.Userns_USERNS_UNSPECIFIED, modelv1.Userns_USERNS_PRIVATE} {
		tmpl := withUserns(mode, shell(asApp))
		tmpl.Container.Image, tmpl.Container.Init, tmpl.Container.Hostname = image, true, "same"
		tmpl.Container.Mounts = append(hostLibraries(), &modelv1.Mount{Type: modelv1.MountType_MOUNT_TYPE_TMPFS, Target: "/memory"})
		tmpl.Container.Sysctls = map[string]string{"net.ipv4.ping_group_range": "0 1000000"}
		tmpl.Secrets = []*modelv1.FileReference{{File: secret.Bytes(), Name: "key", Target: "/run/secrets/key", Uid: 1000, Gid: 1001, Mode: new(uint32(0o400))}}
		spec := th.spec(tmpl)
		spec.ReadFile = fileReader(map[id.ID]string{secret: "s3cret\n"})
		c := th.runtime.Task(spec)
		th.must(c.Prepare(th.ctx))
		th.must(c.Start(th.ctx))
		th.eventually("the container has printed all", func() bool { return strings.HasSuffix(th.printed(spec), "end\n") })
		_, additional := th.exec(c, exec.ProcessSpec{Args: script(asRoot).Args, User: "root"})
		printed = append(printed, th.printed(spec)+additional)
		th.must(c.Remove(th.ctx))
	}
	if printed[0] != printed[1] || !strings.Contains(printed[1], "s3cret\nsame\n") || !strings.HasSuffix(printed[1], "1000:1001\ns3cret\n") {
		t.Errorf("without a user namespace:\n%s\nwith a user namespace:\n%s", printed[0], printed[1])
	}
}

func archiveOf(t *testing.T, uid int) *bytes.Buffer {
	t.Helper()
	var b bytes.Buffer
	w := tar.NewWriter(&b)
	if err := errors.Join(w.WriteHeader(&tar.Header{Name: "d/f", Mode: 0o600, Uid: uid, Gid: 2000}), w.Close()); err != nil {
		t.Fatal(err)
	}
	return &b
}

func copiesHaveOwners(t *testing.T, th *testHost) {
	tmpl := private(shell(forever))
	tmpl.Container.Mounts = []*modelv1.Mount{
		{Type: modelv1.MountType_MOUNT_TYPE_VOLUME, Source: "copies", Target: "/volume"}, {Type: modelv1.MountType_MOUNT_TYPE_TMPFS, Target: "/memory"},
	}
	spec, c := th.start(tmpl)
	root, err := th.runtime.OpenRoot(th.ctx, spec.Task)
	th.must(err)
	defer root.Close()
	for _, dir := range []string{"/tmp", "/volume", "/memory"} {
		for _, tt := range []struct {
			owner bool
			want  string
		}{{false, "0:0"}, {true, "1000:2000"}} {
			th.must(root.Extract(archiveOf(t, 1000), dir, nil, tt.owner))
			var copied bytes.Buffer
			th.must(root.Archive(&copied, dir+"/d/f", false, func(tarcopy.Source) error { return nil }))
			h, err := tar.NewReader(&copied).Next()
			th.must(err)
			if _, seen := th.exec(c, script("stat -c %u:%g "+dir+"/d/f")); seen != tt.want+"\n" || fmt.Sprint(h.Uid, ":", h.Gid) != tt.want {
				t.Errorf("%s with owners %v: the container sees %q, and a copy has %d:%d; want %s", dir, tt.owner, seen, h.Uid, h.Gid, tt.want)
			}
		}
	}
	for _, uid := range []int{70_000, 1 << 32} {
		if err := root.Extract(archiveOf(t, uid), "/tmp", nil, true); err == nil || !strings.Contains(err.Error(), "without --archive") {
			t.Errorf("a file of user %d: got %v, want a refusal", uid, err)
		}
	}
}

func unmappedMounts(t *testing.T, th *testHost) {
	tmpl := private(shell("stat -c %u /host/class"))
	tmpl.Container.Mounts = []*modelv1.Mount{{Type: modelv1.MountType_MOUNT_TYPE_BIND, Source: "/sys", Target: "/host"}}
	err := th.runtime.Task(th.spec(tmpl)).Prepare(th.ctx)
	if !errors.Is(err, taskstate.ErrRejected) || !strings.Contains(err.Error(), "mount at /host: its file system") {
		t.Errorf("a writable mount: got %v, want a rejection that names it", err)
	}
	tmpl.Container.Mounts[0].ReadOnly, tmpl.Container.Mounts[0].BindRecursion = true, modelv1.BindRecursion_BIND_RECURSION_WRITABLE
	if err := th.runtime.Task(th.spec(tmpl)).Prepare(th.ctx); !errors.Is(err, taskstate.ErrRejected) {
		t.Errorf("writable mounts below a read-only one: got %v, want a rejection", err)
	}
	tmpl.Container.Mounts[0].BindRecursion = modelv1.BindRecursion_BIND_RECURSION_UNSPECIFIED
	if _, got := th.run(tmpl); got != "65534\n" {
		t.Errorf("a read-only mount: got the owner %q, want the overflow id 65534", got)
	}
}

// programStaysForeign checks the owners, because an owner with SYS_ADMIN could remount a file and change it.
func programStaysForeign(t *testing.T, th *testHost) {
	self, err := os.Executable()
	th.must(err)
	secret := id.New()
	tmpl := private(shell("stat -c '%n %u' /.skep-launch /sbin/docker-init /mounted /etc/hosts; echo $KEY"))
	tmpl.Container.Init, tmpl.Container.Env = true, []string{`KEY={{secret "key"}}`}
	tmpl.Container.Mounts = append(hostLibraries(), &modelv1.Mount{Type: modelv1.MountType_MOUNT_TYPE_BIND, Source: self, Target: "/mounted/", ReadOnly: true})
	tmpl.Secrets = []*modelv1.FileReference{{File: secret.Bytes(), Name: "key", Target: "/run/secrets/key", Mode: new(uint32(0o400))}}
	spec := th.spec(tmpl)
	spec.ReadFile = fileReader(map[id.ID]string{secret: "s3cret"})
	c := th.runtime.Task(spec)
	th.must(c.Prepare(th.ctx))
	th.must(c.Start(th.ctx))
	th.eventually("the container has printed its secret", func() bool { return strings.HasSuffix(th.printed(spec), "s3cret\n") })
	want := fmt.Sprintf("/.skep-launch 65534\n/sbin/docker-init 65534\n/mounted %d\n/etc/hosts 0\ns3cret\n", ownerOf(t, self))
	if got := th.printed(spec); got != want {
		t.Errorf("the container sees the owners\n%swant\n%s", got, want)
	}
	th.must(c.Remove(th.ctx))
}

func highIDs(t *testing.T, th *testHost) {
	tmpl := private(shell(forever))
	tmpl.Container.User, tmpl.Container.Groups = "1234567:70000", []string{"2000000"}
	_, c := th.start(tmpl)
	if _, got := th.exec(c, script("touch /tmp/f; stat -c %u:%g /tmp/f; id -G")); got != "1234567:70000\n70000 2000000\n" {
		t.Errorf("the container printed %q", got)
	}
	_, err := c.Exec(th.ctx, exec.ProcessSpec{ID: "other", Args: []string{"true"}, User: "99999:0"})
	if err == nil || !strings.Contains(err.Error(), "user or group 99999 is above 65535") {
		t.Errorf("a process of another high user: got %v, want the reason", err)
	}
}

func privateAfterReboot(t *testing.T, th *testHost) {
	spec := th.spec(private(shell("touch /new && stat -c %u /new; sleep 600")))
	th.must(th.runtime.Task(spec).Prepare(th.ctx))
	th.network.Reboot()
	th.must(errors.Join(th.network.delete(spec.Task), userns.Delete(filepath.Join(th.Dir, "agent", "userns", spec.Task.String()))))
	c := th.newRuntime(th.cluster, th.node).Task(spec)
	th.must(c.Prepare(th.ctx))
	th.must(c.Start(th.ctx))
	th.eventually("the container has written", func() bool { return th.printed(spec) != "" })
	if got := th.printed(spec); got != "0\n" || th.hostUser(t, spec) < userns.DefaultPool.First {
		t.Errorf("the container printed %q as user %d of the host", got, th.hostUser(t, spec))
	}
}

func guardStaysOutside(t *testing.T, th *testHost) {
	tmpl := private(shell(forever))
	tmpl.Container.CapAdd = []string{"SYS_PTRACE"}
	spec, c := th.exclusive(tmpl)
	th.must(c.Start(th.ctx))
	const look = "cat /proc/1/comm; kill -0 1 2>/dev/null || echo no signal; ls /proc/1/root/ 2>/dev/null || echo no files; stat -c %u /proc/self/; cat /run/skep/fence"
	if _, got := th.exec(c, script(look)); got != "guard\nno signal\nno files\n0\n7\n" || th.hostUser(t, spec) == 0 {
		t.Errorf("the container printed %q as user %d of the host", got, th.hostUser(t, spec))
	}
	if mounted(t, filepath.Join(th.Dir, "agent", "tasks", spec.Task.String())) {
		t.Error("the host still has the /proc of the guard")
	}
	th.must(c.Remove(th.ctx))
}

func nodeWithoutUserns(t *testing.T, th *testHost) {
	if d, err := th.runtime.Describe(th.ctx); err != nil || d.GetUsernsFault() != "" {
		t.Fatalf("this host has the fault %q, %v", d.GetUsernsFault(), err)
	}
	th.must(os.Chmod(th.Dir, 0o700))
	defer func() { th.must(os.Chmod(th.Dir, 0o711)) }()
	r, want := th.newRuntime(th.cluster, th.node), "chmod o+x "+th.Dir
	if d, err := r.Describe(th.ctx); err != nil || !strings.HasSuffix(d.GetUsernsFault(), want) {
		t.Errorf("got the fault %q, %v; want the hint %q", d.GetUsernsFault(), err, want)
	}
	if err := r.Task(th.spec(private(shell("true")))).Prepare(th.ctx); !errors.Is(err, taskstate.ErrRejected) || !strings.HasSuffix(err.Error(), want) {
		t.Errorf("Prepare: got %v, want a rejection with the fault", err)
	}
}
