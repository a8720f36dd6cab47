package containerd

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/containerd/containerd/v2/client"
	"github.com/containerd/containerd/v2/core/containers"
	"github.com/containerd/containerd/v2/pkg/cio"
	"github.com/containerd/containerd/v2/pkg/oci"
	specs "github.com/opencontainers/runtime-spec/specs-go"

	"github.com/skep-project/skep/agent/containerd/containerinit"
	"github.com/skep-project/skep/agent/detached"
	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/containerspec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// This file decides which containers get the helper of package containerinit, and starts and ends it. check_run.go has its requests.

// annotationCheckHelper marks a container that has the program of the helper.
const annotationCheckHelper = "skep.check-helper"

// The helper's threads and memory count for the container. Below these limits, the container gets no helper.
const (
	helperMinProcesses = 100
	helperMinMemory    = 64 << 20
)

// helperEndTimeout limits the wait for containerd at the end of a helper, which delays the stop of its container. After it,
// containerd's record of the helper remains until the next check or the removal of the container.
const helperEndTimeout = 2 * time.Second

// wantsCheckHelper reports whether a container with the complete health check, which may be nil, gets a helper.
func wantsCheckHelper(s exec.Spec, defaults defaultSet, check *modelv1.HealthCheck) bool {
	tmpl := s.Template
	switch {
	case !defaults.checkHelper, tmpl.GetContainer().GetHealth().GetNoHelper():
		return false
	case check == nil, check.GetProbe() != nil:
		return false
	case s.OneOff.GetInteractive(): // the container ends when its first process is the only one
		return false
	case addsHostCapability(tmpl.GetContainer()):
		return false
	}
	isBelow := func(limit, least int64) bool { return limit > 0 && limit < least }
	fewProcesses := func(u *modelv1.Ulimit) bool {
		return strings.EqualFold(u.GetName(), "nproc") && isBelow(u.GetSoft(), helperMinProcesses)
	}
	return !isBelow(tmpl.GetLimits().GetMemoryBytes(), helperMinMemory) && !isBelow(tmpl.GetLimits().GetPids(), helperMinProcesses) &&
		!slices.ContainsFunc(tmpl.GetContainer().GetUlimits(), fewProcesses)
}

// addsHostCapability reports whether a container has a capability that does not go together with a helper. With SYS_ADMIN, the
// program can move to new namespaces and cgroups, where runc follows it and a helper does not. Both capabilities can also use
// the mount of the helper to reach the file system of the host that has this program.
func addsHostCapability(c *modelv1.ContainerSpec) bool {
	added, _ := capNames(c.GetCapAdd()) // an unknown name prevents the container
	return slices.ContainsFunc(added, func(name string) bool {
		return name == "CAP_SYS_ADMIN" || name == "CAP_DAC_READ_SEARCH" || name == containerspec.AllCapabilities
	})
}

// withCheckHelper mounts the program of the helper, if the container gets one. It must follow the mounts of the service.
func (c *controller) withCheckHelper(tmpl *modelv1.TaskTemplate, img client.Image) oci.SpecOpts {
	return func(ctx context.Context, _ oci.Client, _ *containers.Container, s *specs.Spec) error {
		defaults, err := defaultsNumbered(tmpl.GetDefaults())
		if err != nil || !defaults.checkHelper {
			return err
		}
		check, err := healthCheck(ctx, tmpl, img)
		if err != nil || !wantsCheckHelper(c.spec, defaults, check) {
			return err
		}
		program, err := ownProgram(containerinit.HelperPath)
		if err != nil {
			return err
		}
		takesPath := func(m specs.Mount) bool { return strings.HasPrefix(m.Destination+"/", containerinit.HelperPath+"/") }
		if !exists(program.Source) || slices.ContainsFunc(s.Mounts, takesPath) { // the container works without a helper
			return nil
		}
		s.Mounts = append(s.Mounts, program)
		return oci.WithAnnotations(map[string]string{annotationCheckHelper: "true"})(ctx, nil, nil, s)
	}
}

// A checkHelper is a running helper. It reads its pipes itself, because the streams of containerd's client cannot be closed while
// the shim does not answer.
type checkHelper struct {
	*process
	workdir string
	// handle refers to the helper even after another process has got its pid.
	handle *detached.Process

	pipes             string // the directory of the next two
	requests, answers *os.File
	// lines has the lines of answers. It is closed at their end, and at a line that is too long.
	lines chan string
	// spent is why the helper cannot take another request; nil if it can.
	spent error
	// last is the latest request; nil before the first one.
	last *checkRun
}

// StartCheckHelper starts the helper through runc.
func (c *controller) StartCheckHelper(ctx context.Context) (exec.CheckHelper, error) {
	ctx = c.withNamespace(ctx)
	found, _, err := c.load(ctx)
	if err != nil {
		return nil, err
	}
	spec, err := found.Spec(ctx)
	if err != nil {
		return nil, c.processError(ctx, nil, err)
	}
	if spec.Annotations[annotationCheckHelper] == "" {
		return nil, exec.ErrNoHelper
	}
	leave, err := c.gate.Enter(ctx, c.ContainerID()) // runc refuses a frozen container
	if err != nil {
		return nil, err
	}
	defer leave()
	task, err := found.Task(ctx, nil)
	if err != nil {
		return nil, c.processError(ctx, nil, err)
	}
	settings := spec.Process
	_, env, _ := containerinit.Unwrap(settings.Args, settings.Env)
	settings.Args, settings.Env = containerinit.HelperSettings(mergeVariables(env))
	settings.Terminal = false
	h := &checkHelper{process: &process{controller: c, ctx: ctx, task: task, isHelper: true}, workdir: settings.Cwd}
	if err := h.start(exec.CheckProcess, func() error { return h.createWithPipes(settings) }); err != nil {
		h.removePipes()
		return nil, c.processError(ctx, task, err)
	}
	h.lines = make(chan string)
	go h.readLines() // Close waits for it
	if h.handle, err = detached.Open(h.pid()); err != nil {
		h.Close()
		return nil, fmt.Errorf("the helper has ended at once: %w", err)
	}
	return h, nil
}

func (h *checkHelper) pid() int { return int(h.process.process.Pid()) }

// createWithPipes creates the helper without starting it. Its pipes have the names that openFormerPipes looks for.
func (h *checkHelper) createWithPipes(settings *specs.Process) (err error) {
	parent := h.pipesDir(h.ContainerID())
	if err := os.MkdirAll(parent, 0o700); err != nil {
		return err
	}
	if h.pipes, err = os.MkdirTemp(parent, ""); err != nil {
		return err
	}
	// Neither call waits for the shim to open the other end.
	if h.requests, err = newPipe(filepath.Join(h.pipes, exec.CheckProcess+"-stdin"), os.O_RDWR); err != nil {
		return err
	}
	if h.answers, err = newPipe(filepath.Join(h.pipes, exec.CheckProcess+"-stdout"), os.O_RDONLY|syscall.O_NONBLOCK); err != nil {
		return err
	}
	streams := cio.NewFIFOSet(cio.Config{Stdin: h.requests.Name(), Stdout: h.answers.Name(), Stderr: os.DevNull}, nil)
	h.process.process, err = h.task.Exec(h.ctx, exec.CheckProcess, settings, func(string) (cio.IO, error) { return cio.Load(streams) })
	return err
}

func newPipe(path string, flags int) (*os.File, error) {
	if err := syscall.Mkfifo(path, 0o600); err != nil {
		return nil, &os.PathError{Op: "create the pipe", Path: path, Err: err}
	}
	return os.OpenFile(path, flags, 0)
}

func (h *checkHelper) readLines() {
	defer close(h.lines)
	scanner := bufio.NewScanner(h.answers)
	for scanner.Buffer(nil, containerinit.MaxAnswer); scanner.Scan(); {
		h.lines <- scanner.Text()
	}
}

// removePipes also works if only a part of them exists.
func (h *checkHelper) removePipes() {
	_ = errors.Join(h.requests.Close(), h.answers.Close(), os.RemoveAll(h.pipes)) // or with the container
}

// runs reports whether the helper's pid still belongs to the helper.
func (h *checkHelper) runs() bool {
	if h.handle == nil {
		return false
	}
	ended, err := h.handle.EndsWithin(0)
	return err == nil && !ended
}

// Close kills the helper without containerd, and then deletes containerd's record of it.
func (h *checkHelper) Close() {
	switch {
	case !h.runs():
	case h.last == nil || h.last.exited: // what a finished command has left in the background continues
		_ = h.handle.Signal(syscall.SIGKILL) // if this fails, the next check repeats it
	default:
		_ = h.kill(h.pid()) // as above
	}
	ctx, stop := context.WithTimeout(context.WithoutCancel(h.ctx), helperEndTimeout)
	defer stop()
	if _, err := h.exit(ctx, h.process.process); err == nil {
		_, _ = h.process.process.Delete(ctx) // as above
	}
	h.removePipes()
	for range h.lines { // until readLines has returned
	}
	if h.handle != nil {
		h.handle.Release()
	}
}
