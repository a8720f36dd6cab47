package containerd_test

import (
	"bytes"
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/agent/containerd"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/sealed"
	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// fileReader returns a ReadFile that knows the data of these secrets and configs.
func fileReader(data map[id.ID]string) func(context.Context, id.ID) (sealed.Secret, error) {
	return func(ctx context.Context, x id.ID) (sealed.Secret, error) {
		if text, ok := data[x]; ok {
			return sealed.NewSecret([]byte(text)), nil
		}
		<-ctx.Done() // as the worker waits for a manager
		return sealed.Secret{}, ctx.Err()
	}
}

// mounted reports whether the host has a mount at or below dir.
func mounted(t *testing.T, dir string) bool {
	t.Helper()
	table, err := os.ReadFile("/proc/self/mountinfo")
	if err != nil {
		t.Fatal(err)
	}
	return strings.Contains(string(table), " "+dir)
}

// mountLine returns the kernel's description of the mount at dir, or "".
func mountLine(t *testing.T, dir string) string {
	t.Helper()
	table, err := os.ReadFile("/proc/self/mountinfo")
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(table)) {
		if strings.Contains(line, " "+dir+" ") {
			return line
		}
	}
	return ""
}

// kernelHasNoswap reports whether the kernel can keep a tmpfs out of swap devices. Linux 6.4 and later can.
func kernelHasNoswap(t *testing.T) bool {
	t.Helper()
	dir := t.TempDir()
	err := unix.Mount("tmpfs", dir, "tmpfs", 0, "noswap")
	if err == nil {
		err = unix.Unmount(dir, 0)
	} else if errors.Is(err, unix.EINVAL) {
		t.Log("this kernel has no noswap")
		return false
	}
	if err != nil {
		t.Fatal(err)
	}
	return true
}

// TestSecretsAndConfigsAreFilesInMemory checks what the first process of the container sees, and
// that no file on the host has the data, neither while the container runs nor afterwards.
func TestSecretsAndConfigsAreFilesInMemory(t *testing.T) {
	th := newTestHost(t)
	secret, config := id.New(), id.New()
	const password, script = "\xef\xbb\xbfhunter2-on-no-disk\r\n", "#!/bin/sh\necho script-on-no-disk | sed s/on-no-disk/runs/\n"
	tmpl := shell(`stat -c '%n %u %g %a' /run/secrets/key /etc/app/key /run.sh
		wc -c </run/secrets/key; /run.sh; echo x > /run/secrets/key || echo read-only
		rm -f /run/secrets/key || echo busy; touch /ready; while [ -e /ready ]; do sleep 0.1; done`)
	tmpl.Container.Mounts = []*modelv1.Mount{{Type: modelv1.MountType_MOUNT_TYPE_TMPFS, Target: "/etc/app"}}
	tmpl.Secrets = []*modelv1.FileReference{
		{File: secret.Bytes(), Name: "key", Target: "/run/secrets/key", Mode: new(uint32(0o444))},
		{File: secret.Bytes(), Name: "key", Target: "/etc/app/key", Uid: 1000, Gid: 1001, Mode: new(uint32(0o400))},
	}
	tmpl.Configs = []*modelv1.FileReference{{File: config.Bytes(), Name: "run.sh", Target: "/run.sh", Mode: new(uint32(0o755))}}
	spec := th.spec(tmpl)
	spec.ReadFile = fileReader(map[id.ID]string{secret: password, config: script})
	c := th.runtime.Task(spec)
	th.must(c.Prepare(th.ctx))
	th.must(c.Start(th.ctx))
	th.eventually("the container has read its files", func() bool { return strings.Contains(th.printed(spec), "busy") })
	want := "/run/secrets/key 0 0 444\n/etc/app/key 1000 1001 400\n/run.sh 0 0 755\n"
	if got := th.printed(spec); !strings.Contains(got, want) || !strings.Contains(got, "\n23\n") || !strings.Contains(got, "script-runs\n") || !strings.Contains(got, "read-only\n") {
		t.Errorf("the container printed %q, want %q, 23 unchanged bytes, a config that runs, and a file that it cannot write", got, want)
	}
	check := func(when string) {
		t.Helper()
		if mounted(t, filepath.Join(th.Dir, "agent")) {
			t.Errorf("%s: the secrets are mounted on the host", when)
		}
		th.must(filepath.WalkDir(th.Dir, func(path string, d fs.DirEntry, err error) error {
			if errors.Is(err, fs.ErrNotExist) || err == nil && !d.Type().IsRegular() {
				return nil
			}
			text, err := os.ReadFile(path)
			if bytes.Contains(text, []byte("on-no-disk")) {
				t.Errorf("%s: %s contains the data of a secret or config", when, path)
			}
			return ignoreMissing(err)
		}))
	}
	check("running")
	th.must(c.Shutdown(th.ctx))
	th.must(c.Remove(th.ctx))
	check("removed")
}

func ignoreMissing(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// TestAStartWaitsForSecrets checks that an interrupted wait leaves nothing behind, and that the
// next process of the agent can start the container.
func TestAStartWaitsForSecrets(t *testing.T) {
	th := newTestHost(t)
	secret := id.New()
	tmpl := shell("cat /run/secrets/key")
	tmpl.Secrets = []*modelv1.FileReference{{File: secret.Bytes(), Name: "key", Target: "/run/secrets/key", Mode: new(uint32(0o444))}}
	spec := th.spec(tmpl)
	spec.ReadFile = fileReader(nil)
	th.must(th.runtime.Task(spec).Prepare(th.ctx))
	ctx, stop := context.WithTimeout(th.ctx, 100*time.Millisecond)
	defer stop()
	if err := th.runtime.Task(spec).Start(ctx); !errors.Is(err, context.DeadlineExceeded) || errors.Is(err, taskstate.ErrRejected) {
		t.Errorf("start without the secret: %v, want it to wait", err)
	}
	spec.ReadFile = fileReader(map[id.ID]string{secret: "hunter2"})
	c := th.newRuntime(th.cluster, th.node).Task(spec)
	th.must(c.Start(th.ctx))
	end, err := c.Wait(th.ctx)
	th.must(err)
	if got := th.printed(spec); end.Code != 0 || got != "hunter2" {
		t.Errorf("exit %d, printed %q, want the secret", end.Code, got)
	}
}

// TestAnInterruptedStartLeavesNoSecretsOnTheHost stops a task whose start ended before the host
// unmounted its secrets. Another mount has a copy, as in a container with a bind mount of /.
func TestAnInterruptedStartLeavesNoSecretsOnTheHost(t *testing.T) {
	th := newTestHost(t)
	secret := id.New()
	tmpl := shell("true")
	tmpl.Secrets = []*modelv1.FileReference{{File: secret.Bytes(), Name: "key", Target: "/run/secrets/key", Mode: new(uint32(0o444))}}
	spec := th.spec(tmpl)
	spec.ReadFile = fileReader(map[id.ID]string{secret: "hunter2"})
	c := th.runtime.Task(spec)
	th.must(c.Prepare(th.ctx))
	dir, err := containerd.MountFiles(th.ctx, c)
	th.must(err)
	other := t.TempDir()
	th.must(unix.Mount(dir, other, "", unix.MS_BIND, ""))
	t.Cleanup(func() { th.must(unix.Unmount(other, unix.MNT_DETACH)) })
	if text, err := os.ReadFile(filepath.Join(other, "0")); string(text) != "hunter2" {
		t.Fatalf("the copy has %q, %v before the task is stopped, want the secret", text, err)
	}
	var room unix.Statfs_t
	th.must(unix.Statfs(dir, &room))
	if room.Files != 4 {
		t.Errorf("there is space for %d inodes, want 4: the directory, a file and their security labels", room.Files)
	}
	if kernelHasNoswap(t) && !strings.Contains(mountLine(t, dir), ",noswap") {
		t.Errorf("the kernel can write the secrets to a swap device: %s", mountLine(t, dir))
	}
	th.must(c.Shutdown(th.ctx))
	if mounted(t, dir) {
		t.Error("the secrets of a stopped task are mounted")
	}
	if names, err := os.ReadDir(other); err != nil || len(names) > 0 {
		t.Errorf("the copy of the mount has %v, %v, want no files", names, err)
	}
}
