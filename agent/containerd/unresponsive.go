package containerd

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/moby/sys/signal"

	"github.com/skep-project/skep/agent/detached"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/wait"
)

const (
	// labelProbed is the label of containerd's namespace that ProbeWrite writes.
	labelProbed = "skep.probed"
	// processPoll is the pause between two looks at the processes of a container that is stopped without containerd.
	processPoll = 200 * time.Millisecond
	// forcedReleaseTimeout limits the wait for the unmount of its volumes, which then continues.
	forcedReleaseTimeout = 10 * time.Second
)

// ProbeWrite commits to containerd's database, which each start and stop needs.
func (r *Runtime) ProbeWrite(ctx context.Context) error {
	return r.wrapError("write to the database", r.client.NamespaceService().SetLabel(ctx, r.cfg.Namespace, labelProbed, "true"))
}

// HasProcesses asks the kernel.
func (c *controller) HasProcesses() bool {
	return c.hasProcesses(c.spec.Task) && (!c.spec.Exclusive || c.hasFirstProcess())
}

// hasFirstProcess reports whether the process that runc has started may exist. Beside a guard, only the shim ends its children.
func (c *controller) hasFirstProcess() bool {
	var state struct {
		PID int `json:"init_process_pid"`
	}
	data, readErr := os.ReadFile(filepath.Join(c.runcState(), "state.json"))
	members, err := cgroupMembers(c.processDir(c.spec.Task))
	return errors.Join(readErr, err, json.Unmarshal(data, &state)) != nil || state.PID == 0 || slices.Contains(members, state.PID)
}

func (r *Runtime) hasProcesses(task id.ID) bool {
	populated, err := isPopulated(r.processDir(task))
	if errors.Is(err, fs.ErrNotExist) { // if runc knows the container, its cgroup is elsewhere
		return exists(filepath.Join(runcStates, r.cfg.Namespace, task.String()))
	}
	return populated || err != nil
}

func (r *Runtime) processDir(task id.ID) string { return cgroupDir(cgroupRoot, "pids", r.cgroup(task)) }

// isPopulated reports whether a cgroup, or one below it, has a process that has not ended.
func isPopulated(dir string) (bool, error) {
	if own, err := os.ReadFile(filepath.Join(dir, "cgroup.procs")); err != nil || len(own) > 0 {
		return len(own) > 0, err
	}
	pids, err := cgroupMembers(dir)
	return len(pids) > 0, err
}

// cgroupMembers returns the processes in a cgroup and below it.
func cgroupMembers(dir string) (pids []int, err error) {
	err = filepath.WalkDir(dir, func(name string, entry fs.DirEntry, err error) error {
		if err != nil || entry.Name() != "cgroup.procs" {
			return err
		}
		data, err := os.ReadFile(name)
		for field := range strings.FieldsSeq(string(data)) {
			pid, _ := strconv.Atoi(field) // the kernel has written it
			pids = append(pids, pid)
		}
		return err
	})
	return pids, err
}

// ForceStop also kills the shim: a stopped one keeps the ended processes, and with them the guard of an exclusive service.
func (c *controller) ForceStop(ctx context.Context) error {
	labels := map[string]string{}
	if seen := c.seenLabels.Load(); seen != nil {
		labels = *seen
	} else if own, err := signal.ParseSignal(c.spec.Template.GetContainer().GetStopSignal()); err == nil {
		labels[labelSignal] = strconv.Itoa(int(own))
	}
	stop, grace := c.stopSettings(labels)
	if c.HasProcesses() {
		c.drain(ctx)
	}
	if c.signalledAt.CompareAndSwap(nil, new(time.Now())) {
		signalCgroup(c.processDir(c.spec.Task), stop)
	}
	for c.hasProcesses(c.spec.Task) {
		if time.Since(*c.signalledAt.Load()) >= grace || !c.HasProcesses() {
			signalCgroup(c.processDir(c.spec.Task), syscall.SIGKILL)
		}
		if !wait.Sleep(ctx, processPoll) {
			return ctx.Err()
		}
	}
	if err := c.killShims(); err != nil {
		return fmt.Errorf("stop container %s without containerd: %w", c.ContainerID(), err)
	}
	released := make(chan struct{})
	go func() { // on a hung disk, the kernel does not let it return
		defer close(released)
		c.releaseEnded(ctx, c.ContainerID())
	}()
	idle(ctx, released, forcedReleaseTimeout)
	return ctx.Err()
}

// stopForgotten stops the processes of a container that containerd does not run any more, as after the loss of its database.
// The next task of the slot would write beside them.
func (c *controller) stopForgotten(ctx context.Context) error {
	if populated, _ := isPopulated(c.processDir(c.spec.Task)); !populated {
		return nil
	}
	return c.ForceStop(ctx)
}

// signalCgroup sends SIGKILL to all processes of a cgroup, and another signal only to those whose parent is outside of it.
// The caller checks which ones remain.
func signalCgroup(dir string, sig syscall.Signal) {
	opened := make(map[int]*detached.Process)
	members, _ := cgroupMembers(dir)
	for _, pid := range members {
		if p, err := detached.Open(pid); err == nil {
			opened[pid] = p
		}
	}
	members, _ = cgroupMembers(dir) // another process can have got one of the pids
	for pid, p := range opened {
		parent, _ := parentOf(uint32(pid))
		if slices.Contains(members, pid) && (sig == syscall.SIGKILL || !slices.Contains(members, parent)) {
			_ = p.Signal(sig)
		}
		p.Release()
	}
}
