package containerd_test

import (
	"archive/tar"
	"bytes"
	"io"
	"os"
	"strings"
	"testing"
	"time"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/tarball"

	"github.com/skep-project/skep/agent/containerd/containerdtest"
	"github.com/skep-project/skep/agent/exec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// privilegedImage pushes an image of the user app with two copies of busybox, and returns its name. The one in /setuid
// belongs to root and has that bit; the one in /capable has the file capability CHOWN.
func (th *testHost) privilegedImage() string {
	th.t.Helper()
	base := containerdtest.Busybox(th.t, func(c *v1.Config) { c.User = "app" })
	program, err := os.ReadFile("/bin/busybox")
	th.must(err)
	var files bytes.Buffer
	w := tar.NewWriter(&files)
	add := func(h tar.Header, data []byte) {
		h.Size = int64(len(data))
		th.must(w.WriteHeader(&h))
		_, err := w.Write(data)
		th.must(err)
	}
	// Revision 2 with the flag "effective", then the permitted capability number 0.
	chown := "\x01\x00\x00\x02\x01" + strings.Repeat("\x00", 15)
	add(tar.Header{Name: "setuid/id", Mode: 0o4755}, program)
	add(tar.Header{Name: "capable/grep", Mode: 0o755, PAXRecords: map[string]string{"SCHILY.xattr.security.capability": chown}}, program)
	add(tar.Header{Name: "etc/busybox.conf", Mode: 0o644}, []byte("[SUID]\nid = ssx root.root\n")) // otherwise busybox gives up setuid
	th.must(w.Close())
	layer, err := tarball.LayerFromOpener(func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(files.Bytes())), nil })
	th.must(err)
	img, err := mutate.AppendLayers(base, layer)
	th.must(err)
	server := containerdtest.NewRegistry(th.t, nil)
	containerdtest.Alias(th.t, th.HostsDir, "privileged.test", server.URL)
	containerdtest.Push(th.t, server, "box:1", img)
	return "privileged.test/box:1"
}

// hostLibraries returns mounts of the C library. The init process is the program of this test, which needs that library if it
// has the race detector.
func hostLibraries() (mounts []*modelv1.Mount) {
	for _, dir := range []string{"/lib", "/lib64"} {
		if _, err := os.Stat(dir); err == nil {
			mounts = append(mounts, &modelv1.Mount{Type: modelv1.MountType_MOUNT_TYPE_BIND, Source: dir, Target: dir, ReadOnly: true})
		}
	}
	return mounts
}

// TestProgramsGainPrivilegesUnlessTheServiceOrItsDefaultsForbidIt runs them from the first process, and from an additional
// one, as health checks are.
func TestProgramsGainPrivilegesUnlessTheServiceOrItsDefaultsForbidIt(t *testing.T) {
	th := newTestHost(t)
	renew(guarded(t, th), time.Hour, time.Hour)
	image := th.privilegedImage()
	const (
		show    = "/setuid/id -u 2>/dev/null || echo refused; grep NoNewPrivs /proc/self/status; /capable/grep CapEff /proc/self/status"
		gains   = "0\nNoNewPrivs:\t0\nCapEff:\t0000000000000001\n"
		nothing = "refused\nNoNewPrivs:\t1\nCapEff:\t0000000000000000\n"
	)
	for _, tt := range []struct {
		name                       string
		defaults                   uint32
		forbidden, init, exclusive bool
		want                       string
	}{
		{name: "defaults 1", defaults: 1, want: nothing},
		{name: "defaults 2", defaults: 2, want: gains},
		{name: "forbidden", defaults: 2, forbidden: true, want: nothing},
		{name: "init", defaults: 2, init: true, want: gains},
		{name: "forbidden with init", defaults: 2, forbidden: true, init: true, want: nothing},
		{name: "exclusive", defaults: 2, exclusive: true, want: gains},
		{name: "forbidden and exclusive", defaults: 2, forbidden: true, exclusive: true, want: nothing},
	} {
		tmpl := shell(show + "; sleep 600")
		tmpl.Defaults, tmpl.Container.Image, tmpl.Container.NoNewPrivileges, tmpl.Container.Init = tt.defaults, image, tt.forbidden, tt.init
		if tt.init {
			tmpl.Container.Mounts = hostLibraries()
		}
		spec := th.spec(tmpl)
		spec.Exclusive = tt.exclusive
		c := th.runtime.Task(spec)
		th.must(c.Prepare(th.ctx))
		th.must(c.Start(th.ctx))
		th.eventually("the container has printed three lines", func() bool { return strings.Count(th.printed(spec), "\n") >= 3 })
		if got := th.printed(spec); got != tt.want {
			t.Errorf("%s: the container printed %q, want %q", tt.name, got, tt.want)
		}
		if _, got := th.exec(c, script(show)); got != tt.want {
			t.Errorf("%s: an additional process printed %q, want %q", tt.name, got, tt.want)
		}
		th.must(c.Remove(th.ctx))
	}
}

func TestAUserWithAnEmptyGroupHasItsOwnGroups(t *testing.T) {
	th := newTestHost(t)
	const show = "id -u; id -g; grep Groups /proc/self/status"
	const app, root = "1000 2000 Groups: 2000 3000", "0 0 Groups: 0"
	for _, tt := range []struct {
		defaults   uint32
		user, want string
	}{
		{2, "app:", app}, {2, "1000:", app}, {2, ":", root}, {2, "app:more", "1000 4000 Groups: 4000"},
		{1, "app:", "1000 0 Groups: 0"}, // the files of an existing service can belong to this group
	} {
		tmpl := shell(show)
		tmpl.Defaults, tmpl.Container.User = tt.defaults, tt.user
		if _, got := th.run(tmpl); strings.Join(strings.Fields(got), " ") != tt.want {
			t.Errorf("user %q with defaults %d: the container printed %q, want %q", tt.user, tt.defaults, got, tt.want)
		}
	}
	_, c := th.start(&modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{Image: box, Command: []string{"sleep", "600"}}})
	if _, got := th.exec(c, exec.ProcessSpec{Args: script(show).Args, User: "app:"}); strings.Join(strings.Fields(got), " ") != app {
		t.Errorf("an additional process printed %q, want %q", got, app)
	}
}
