// Package containerdtest provides tests with their own containerd and a registry with a
// small image.
//
// It removes everything it starts: after the test, even after a failed one, no process,
// mount, cgroup or file remains.
package containerdtest

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/containerd/containerd/v2/client"
	"github.com/containerd/containerd/v2/pkg/namespaces"
	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/agent/containerd/supervisor"
	"github.com/skep-project/skep/internal/testenv"
)

// Binaries returns the directory of containerd, its shim and runc. The test needs them, and root.
func Binaries(t testing.TB) string {
	t.Helper()
	testenv.Need(t, testenv.Root)
	dir, err := binDir()
	if err != nil {
		testenv.Lacks(t, "the container runtime: %v", err)
	}
	return dir
}

// binDir returns the directory in SKEP_CONTAINERD_BIN, with which other versions can be
// tested. By default it returns bin of this module, into which "make runtime" installs the
// binaries.
func binDir() (string, error) {
	if dir := os.Getenv("SKEP_CONTAINERD_BIN"); dir != "" {
		return dir, nil
	}
	dir, err := os.Getwd()
	if err != nil {
		return "", err
	}
	for ; dir != "/"; dir = filepath.Dir(dir) {
		if _, err := os.Stat(filepath.Join(dir, "go.mod")); err != nil {
			continue
		}
		bin := filepath.Join(dir, "bin")
		for _, name := range []string{"containerd", "containerd-shim-runc-v2", "runc"} {
			if _, err := os.Stat(filepath.Join(bin, name)); err != nil {
				return "", fmt.Errorf("%w: run \"make runtime\"", err)
			}
		}
		return bin, nil
	}
	return "", errors.New("not inside the module")
}

// A Host is a containerd with its own directories.
type Host struct {
	// Supervisor is the current supervisor.
	Supervisor *supervisor.Supervisor
	// Dir is a directory for the test, removed with the host.
	Dir string
	// HostsDir is the directory of the hosts.toml files.
	HostsDir string
	// CgroupParent is the parent cgroup, removed with all its children.
	CgroupParent string

	cfg  supervisor.Config
	halt func()
}

// Start starts a containerd and returns when it answers.
func Start(t testing.TB) *Host {
	t.Helper()
	bin := Binaries(t)
	// Not t.TempDir, because the path of a socket must be short.
	dir, err := os.MkdirTemp("", "skep")
	if err == nil {
		err = os.Chmod(dir, 0o711) //nolint:gosec // search only, for containers with user namespaces
	}
	if err != nil {
		t.Fatal(err)
	}
	h := &Host{Dir: dir, HostsDir: filepath.Join(dir, "certs.d"), CgroupParent: "/" + filepath.Base(dir)}
	h.cfg = supervisor.Config{
		StateDir: filepath.Join(dir, "state"), RunDir: filepath.Join(dir, "run"),
		BinDir: bin, HostsDir: h.HostsDir, CgroupPath: h.CgroupParent + "/containerd",
		Log: slog.New(slog.DiscardHandler),
	}
	t.Cleanup(func() { h.clean(t) })
	h.Supervise(t)
	return h
}

// Supervise starts a supervisor, also after Halt, and returns when containerd answers.
func (h *Host) Supervise(t testing.TB) {
	t.Helper()
	s, err := supervisor.New(h.cfg)
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(context.Background())
	failed := make(chan error, 1)
	var wg sync.WaitGroup
	wg.Go(func() { failed <- s.Run(ctx) })
	h.Supervisor, h.halt = s, func() { stop(); wg.Wait() }
	select {
	case <-s.Ready():
	case err := <-failed:
		t.Fatalf("supervise: %v", err)
	case <-time.After(time.Minute):
		output, _ := os.ReadFile(filepath.Join(h.cfg.StateDir, "containerd.log"))
		t.Fatalf("containerd does not answer: %s", output)
	}
}

// Halt stops the supervisor, as the end of the daemon does. containerd continues to run.
func (h *Host) Halt() { h.halt() }

// PID returns the process id of containerd.
func (h *Host) PID(t testing.TB) int {
	t.Helper()
	data, err := os.ReadFile(filepath.Join(h.cfg.RunDir, "containerd.pid"))
	if err != nil {
		t.Fatal(err)
	}
	pid, err := strconv.Atoi(string(bytes.TrimSpace(data)))
	if err != nil {
		t.Fatal(err)
	}
	return pid
}

// clean removes everything: it deletes the containers through containerd if that answers,
// then kills and unmounts the rest.
func (h *Host) clean(t testing.TB) {
	if h.halt != nil {
		h.halt()
	}
	ctx, stop := context.WithTimeout(context.Background(), 30*time.Second)
	defer stop()
	var errs []error
	if h.Supervisor != nil {
		removeContainers(ctx, h.Supervisor.Address())
		errs = append(errs, h.Supervisor.Stop(ctx))
	}
	killBelow(h.Dir)
	errs = append(errs, unmountBelow(h.Dir), removeCgroups(h.CgroupParent), os.RemoveAll(h.Dir))
	if err := errors.Join(errs...); err != nil {
		t.Errorf("clean up: %v", err)
	}
}

// removeContainers removes every container of every namespace. It ignores errors, because
// clean removes the rest by force.
func removeContainers(ctx context.Context, address string) {
	c, err := client.New(address, client.WithTimeout(time.Second))
	if err != nil {
		return
	}
	defer c.Close() //nolint:errcheck // the connection is only read
	all, _ := c.NamespaceService().List(ctx)
	for _, namespace := range all {
		ctx := namespaces.WithNamespace(ctx, namespace)
		found, _ := c.Containers(ctx)
		for _, container := range found {
			if task, err := container.Task(ctx, nil); err == nil {
				_, _ = task.Delete(ctx, client.WithProcessKill)
			}
			_ = container.Delete(ctx, client.WithSnapshotCleanup)
		}
	}
}

// killBelow kills the shims whose working directory is below dir. It kills their children
// first, because those would outlive the shims.
func killBelow(dir string) {
	procs, _ := filepath.Glob("/proc/[0-9]*")
	for _, p := range procs {
		if cwd, err := os.Readlink(p + "/cwd"); err != nil || !strings.HasPrefix(cwd, dir+"/") {
			continue
		}
		pid, _ := strconv.Atoi(filepath.Base(p))
		removeShimFiles(p + "/cwd")
		children, _ := os.ReadFile(fmt.Sprintf("%s/task/%d/children", p, pid))
		for _, child := range strings.Fields(string(children)) {
			if c, err := strconv.Atoi(child); err == nil {
				_ = unix.Kill(c, unix.SIGKILL)
			}
		}
		_ = unix.Kill(pid, unix.SIGKILL)
	}
}

// removeShimFiles removes the files that the shim of a bundle keeps elsewhere: its socket and
// runc's state.
func removeShimFiles(bundle string) {
	var boot struct {
		Address string `json:"address"`
	}
	if data, err := os.ReadFile(filepath.Join(bundle, "bootstrap.json")); err == nil && json.Unmarshal(data, &boot) == nil {
		_ = os.Remove(strings.TrimPrefix(boot.Address, "unix://"))
	} else if data, err := os.ReadFile(filepath.Join(bundle, "address")); err == nil {
		_ = os.Remove(strings.TrimPrefix(string(data), "unix://"))
	}
	if path, err := os.Readlink(bundle); err == nil {
		namespace, id := filepath.Base(filepath.Dir(path)), filepath.Base(path)
		_ = os.RemoveAll(filepath.Join("/run/containerd/runc", namespace, id))
	}
}

// unmountBelow unmounts everything below dir, the latest mount first.
func unmountBelow(dir string) error {
	info, err := os.ReadFile("/proc/self/mountinfo")
	if err != nil {
		return err
	}
	var errs []error
	for _, line := range slices.Backward(strings.Split(string(info), "\n")) {
		fields := strings.Fields(line)
		if len(fields) > 4 && strings.HasPrefix(fields[4], dir+"/") {
			errs = append(errs, unix.Unmount(fields[4], unix.MNT_DETACH))
		}
	}
	return errors.Join(errs...)
}

// removeCgroups kills the processes of a cgroup and removes it from every hierarchy.
func removeCgroups(parent string) error {
	dirs, err := filepath.Glob("/sys/fs/cgroup/*" + parent)
	if err != nil {
		return err
	}
	dirs = append(dirs, "/sys/fs/cgroup"+parent)
	var errs []error
	for _, dir := range dirs {
		errs = append(errs, removeCgroup(dir))
	}
	return errors.Join(errs...)
}

func removeCgroup(dir string) error {
	var groups []string
	err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err == nil && d.IsDir() {
			groups = append(groups, path)
		}
		return nil // a directory that disappears meanwhile is removed
	})
	for _, g := range slices.Backward(groups) {
		err = errors.Join(err, rmdirWhenEmpty(g))
	}
	return err
}

// rmdirWhenEmpty kills the processes of a cgroup and removes it as soon as they have
// ended.
func rmdirWhenEmpty(dir string) error {
	for deadline := time.Now().Add(5 * time.Second); ; {
		procs, _ := os.ReadFile(filepath.Join(dir, "cgroup.procs"))
		for _, p := range strings.Fields(string(procs)) {
			if pid, err := strconv.Atoi(p); err == nil && pid > 1 && pid != os.Getpid() {
				_ = unix.Kill(pid, unix.SIGKILL)
			}
		}
		err := os.Remove(dir)
		if err == nil || errors.Is(err, fs.ErrNotExist) || time.Now().After(deadline) {
			if errors.Is(err, fs.ErrNotExist) {
				err = nil
			}
			return err
		}
		time.Sleep(10 * time.Millisecond) // the kernel has no event for this
	}
}
