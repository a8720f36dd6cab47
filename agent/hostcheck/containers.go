package hostcheck

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os/exec"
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

// checkImages asks the kernel for the file system with which containers share the layers of their images. It mounts nothing.
func checkImages(context.Context, Host) hostreport.Result {
	fd, err := unix.Fsopen("overlay", unix.FSOPEN_CLOEXEC)
	switch {
	case errors.Is(err, unix.ENODEV):
		return limited("overlayfs", "the kernel does not have this file system, so each container gets a full copy of its image", "modprobe overlay")
	case err != nil:
		return unchecked(fmt.Errorf("open the file system overlay: %w", err))
	}
	_ = unix.Close(fd) // nothing was written
	return works()
}

func checkMemoryLimits(_ context.Context, h Host) hostreport.Result {
	if containerd.CanLimitMemory(h.path(cgroupRoot)) {
		return works()
	}
	const reason = "the cgroups have no memory controller, so the host gets no tasks with a memory limit, and no tasks of teams; " +
		"boot the kernel with cgroup_enable=memory and without cgroup_disable=memory"
	return limited("memory limits", reason, h.memoryCgroupCommand())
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
func checkUserNamespaces(_ context.Context, h Host) hostreport.Result {
	err := userns.Probe(cmp.Or(h.UsernsIDs, userns.DefaultPool), installdir.Nearest(h.StateDir))
	if err == nil {
		return works()
	}
	var command string
	if h.read("/proc/sys/user/max_user_namespaces") == "0" {
		command = "echo user.max_user_namespaces=16384 >/etc/sysctl.d/zz-skep.conf && sysctl -p /etc/sysctl.d/zz-skep.conf"
	}
	return limited("user namespaces", err.Error()+`; the host gets no tasks with "--userns private"`, command)
}
