package hostcheck

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/agent/containerd"
	"github.com/skep-project/skep/agent/userns"
	"github.com/skep-project/skep/internal/hostreport"
	"github.com/skep-project/skep/internal/installdir"
)

// This file tries the features of the kernel that runc needs for a container.

const cgroupRoot = "/sys/fs/cgroup"

// checkContainers tries namespaces, mounts, seccomp and cgroups.
func checkContainers(_ context.Context, h Host) hostreport.Result {
	if err := tryNamespaces(); err != nil {
		return broken("the host does not allow the namespaces and mounts of a container: "+err.Error()+"; if the host is a container itself, it must allow nested containers", "")
	}
	// A kernel with filters tries to read the missing one.
	if err := unix.Prctl(unix.PR_SET_SECCOMP, unix.SECCOMP_MODE_FILTER, 0, 0, 0); !errors.Is(err, unix.EFAULT) {
		return broken(fmt.Sprintf("the kernel has no seccomp filters: %v", err), "")
	}
	hierarchy := cgroupRoot
	if !h.has(cgroupRoot + "/cgroup.controllers") {
		hierarchy += "/devices" // runc needs this controller of cgroup v1
	}
	switch {
	case !h.has(hierarchy):
		return broken("no cgroups are mounted at "+cgroupRoot, "mount -t cgroup2 cgroup2 "+cgroupRoot)
	case installdir.IsReadOnly(h.path(hierarchy)):
		return broken("the cgroups at "+hierarchy+" are read-only", "mount -o remount,rw "+hierarchy)
	}
	return works()
}

// tryNamespaces creates a process with the namespaces of a container, in which package syscall then makes all mounts private. The
// process has no program, so ENOENT shows that all earlier steps have succeeded.
func tryNamespaces() error {
	_, err := syscall.ForkExec("", []string{"skep-check"}, &syscall.ProcAttr{Sys: &syscall.SysProcAttr{
		Cloneflags: unix.CLONE_NEWPID | unix.CLONE_NEWIPC | unix.CLONE_NEWUTS, Unshareflags: unix.CLONE_NEWNS,
	}})
	if errors.Is(err, unix.ENOENT) {
		return nil
	}
	return err
}

// checkImages tries the file system with which containers share the layers of their images. The daemon makes the same trial when it starts.
func checkImages(ctx context.Context, h Host) hostreport.Result {
	const effect = "; each container gets a full copy of its image, which is slow and takes much disk space"
	switch err := h.tryOverlay(ctx); {
	case err == nil:
		return works()
	case !errors.Is(err, containerd.ErrNoOverlay):
		return unchecked(fmt.Errorf("try overlayfs: %w", err))
	case errors.Is(err, unix.ENODEV):
		return limited("overlayfs", err.Error()+effect, "modprobe overlay && systemctl try-restart skep")
	default:
		return limited("overlayfs", err.Error()+effect+"; keep the images on ext4, on XFS with ftype=1 or on Btrfs", "")
	}
}

// overlayDir is the directory below the state directory in which the daemon's own containerd has the layers of images.
const overlayDir = "containerd/root/io.containerd.snapshotter.v1.overlayfs"

// tryOverlay tries overlayfs on the file system that has the images, or that will have them.
func (h Host) tryOverlay(ctx context.Context) error {
	if h.Containerd == "" {
		return containerd.TryOverlay(installdir.Nearest(filepath.Join(h.StateDir, overlayDir)))
	}
	ctx, stop := context.WithTimeout(ctx, programTimeout)
	defer stop()
	return containerd.TryOverlayOf(ctx, h.Containerd)
}

func checkMemoryLimits(_ context.Context, h Host) hostreport.Result {
	if containerd.CanLimit(h.path(cgroupRoot), "memory") {
		return works()
	}
	const reason = "the cgroups have no memory controller, so the host gets no tasks with a memory limit, and no tasks of teams; " +
		"boot the kernel with cgroup_enable=memory and without cgroup_disable=memory"
	return limited("memory limits", reason, h.memoryCgroupCommand())
}

func checkCPULimits(_ context.Context, h Host) hostreport.Result {
	return h.checkController("cpu", "CPU limits", "tasks with --limit-cpu")
}

func checkPidsLimits(_ context.Context, h Host) hostreport.Result {
	return h.checkController("pids", "process limits", "tasks with --limit-pids and all tasks of teams")
}

// checkController looks for a controller of the cgroups that each usual kernel has. tasks names those that need it.
func (h Host) checkController(name, feature, tasks string) hostreport.Result {
	if containerd.CanLimit(h.path(cgroupRoot), name) {
		return works()
	}
	return limited(feature, fmt.Sprintf("the cgroups have no %[1]s controller, so the host rejects %[2]s; "+
		"boot the kernel without cgroup_disable=%[1]s, or if the host is a container itself, give it that controller", name, tasks), "")
}

// memoryCgroupCommand returns the command that turns on the memory controller from the next boot, or "" for an unknown boot loader.
func (h Host) memoryCgroupCommand() string {
	const raspberryPi, disable = "/boot/firmware/cmdline.txt", "cgroup_disable=memory"
	if h.has(raspberryPi) {
		return "sed -i '1s/$/ cgroup_enable=memory/' " + raspberryPi
	}
	if !slices.Contains(strings.Fields(h.read("/proc/cmdline")), disable) {
		return ""
	}
	if _, err := exec.LookPath("grubby"); err == nil {
		return "grubby --update-kernel=ALL --remove-args=" + disable
	}
	if _, err := exec.LookPath("update-grub"); err == nil {
		return "sed -i 's/" + disable + "//' /etc/default/grub && update-grub"
	}
	return ""
}

// checkUserNamespaces tries what the kernel must do for "--userns private".
func checkUserNamespaces(ctx context.Context, h Host) hostreport.Result {
	err := h.tryUserNamespaces(ctx)
	if err == nil {
		return works()
	}
	var command string
	if h.read("/proc/sys/user/max_user_namespaces") == "0" {
		command = "echo user.max_user_namespaces=16384 >/etc/sysctl.d/zz-skep.conf && sysctl -p /etc/sysctl.d/zz-skep.conf"
	}
	return limited("user namespaces", err.Error()+`; the host gets no tasks with "--userns private"`, command)
}

// tryUserNamespaces returns why the kernel cannot map the owners of the files of a container, or nil.
func (h Host) tryUserNamespaces(ctx context.Context) error {
	if err := userns.Probe(cmp.Or(h.UsernsIDs, userns.DefaultPool), installdir.Nearest(h.StateDir)); err != nil {
		return err
	}
	if errors.Is(h.tryOverlay(ctx), containerd.ErrNoOverlay) {
		return errors.New("they need overlayfs for the images")
	}
	if !containerd.CanMapImages() { // from Linux 5.12 on, only other file systems can
		return userns.ErrOldKernel
	}
	return nil
}
