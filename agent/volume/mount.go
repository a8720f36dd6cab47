package volume

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/lazy"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/internal/wait"
)

// mountFlags are the mount options that are flags of the kernel. The others are for the file
// system.
//
// Source: mount(8), "FILESYSTEM-INDEPENDENT MOUNT OPTIONS".
var mountFlags = map[string]struct {
	clear bool
	flag  uintptr
}{
	"defaults": {}, "async": {true, unix.MS_SYNCHRONOUS}, "sync": {false, unix.MS_SYNCHRONOUS},
	"atime": {true, unix.MS_NOATIME}, "noatime": {false, unix.MS_NOATIME},
	"diratime": {true, unix.MS_NODIRATIME}, "nodiratime": {false, unix.MS_NODIRATIME},
	"relatime": {false, unix.MS_RELATIME}, "norelatime": {true, unix.MS_RELATIME},
	"strictatime": {false, unix.MS_STRICTATIME}, "nostrictatime": {true, unix.MS_STRICTATIME},
	"dev": {true, unix.MS_NODEV}, "nodev": {false, unix.MS_NODEV},
	"exec": {true, unix.MS_NOEXEC}, "noexec": {false, unix.MS_NOEXEC},
	"suid": {true, unix.MS_NOSUID}, "nosuid": {false, unix.MS_NOSUID},
	"rw": {true, unix.MS_RDONLY}, "ro": {false, unix.MS_RDONLY},
	"dirsync": {false, unix.MS_DIRSYNC}, "bind": {false, unix.MS_BIND}, "rbind": {false, unix.MS_BIND | unix.MS_REC},
}

// mountOption matches one of the options in "o". In a password, two commas are one for the kernel's SMB
// client, so they stay together.
var mountOption = lazy.Regexp(`pass[^=,]*=(?:,,|[^,])*|[^,]+`)

// parseMountOptions divides the option "o" of a volume into the kernel's flags and the data for the
// file system.
func parseMountOptions(text string) (flags uintptr, data string) {
	var others []string
	for _, option := range mountOption().FindAllString(text, -1) {
		f, known := mountFlags[option]
		switch {
		case !known:
			others = append(others, option)
		case f.clear:
			flags &^= f.flag
		default:
			flags |= f.flag
		}
	}
	return flags, strings.Join(others, ",")
}

// mount mounts the file system that the options of a volume name, unless it is mounted. Errors never
// contain the option "o", which can have a password. The caller holds the lock of the volume.
func (m *Manager) mount(ctx context.Context, name string, options map[string]string) error {
	if err := m.late.await(ctx, name); err != nil || options["device"] == "" {
		return err
	}
	target := m.path(name, dataDir)
	what := fmt.Sprintf("mount %s (type %s)", options["device"], options["type"])
	return m.late.limit(ctx, name, what, func(ctx context.Context) (undo func(), err error) {
		if mounted, err := mountinfo.Mounted(target); err != nil || mounted {
			return nil, err
		}
		flags, data := parseMountOptions(options["o"])
		if err := m.mountWith(ctx, options, target, flags, data); err != nil {
			if err = fmt.Errorf("%s: %w", what, err); isFinal(err, flags&unix.MS_BIND != 0) {
				err = taskstate.Reject(err)
			}
			return nil, err
		}
		// If that fails, the removal of the task unmounts the file system.
		return func() { _ = unix.Unmount(target, unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW) }, nil
	})
}

// mountWith mounts a file system at target, with the result of parseMountOptions.
func (m *Manager) mountWith(ctx context.Context, options map[string]string, target string, flags uintptr, data string) error {
	data, err := withAddress(ctx, data)
	if err == nil {
		err = m.kernelMount(options["device"], target, options["type"], flags, data)
	}
	if err == nil && flags&unix.MS_BIND != 0 && flags&^(unix.MS_BIND|unix.MS_REC) != 0 {
		// The first call ignores the other flags of a bind mount.
		err = m.kernelMount("", target, "", flags&^unix.MS_REC|unix.MS_REMOUNT, "")
		if err != nil {
			err = errors.Join(err, unix.Unmount(target, unix.MNT_DETACH))
		}
	}
	return err
}

// isFinal reports whether another attempt to mount a file system would fail too, because its options do not fit this
// host. The task is then rejected, so that users see the reason at once. A server that restarts can refuse or lack its
// share for a moment, and a disk can appear late; a missing directory of this host stays missing.
func isFinal(err error, bind bool) bool {
	final := []error{unix.ENODEV, unix.ENOTBLK, unix.EINVAL}
	if bind {
		final = append(final, unix.ENOENT, unix.ENOTDIR)
	}
	return slices.ContainsFunc(final, func(is error) bool { return errors.Is(err, is) })
}

// withAddress replaces a host name in the option addr by its address, because the kernel cannot
// resolve names. NFS and SMB have this option.
func withAddress(ctx context.Context, data string) (string, error) {
	options := strings.Split(data, ",")
	for i, option := range options {
		host, found := strings.CutPrefix(option, "addr=")
		if !found || net.ParseIP(host) != nil {
			continue
		}
		addresses, err := net.DefaultResolver.LookupNetIP(ctx, "ip", host)
		if err != nil {
			return "", err
		}
		options[i] = "addr=" + addresses[0].Unmap().String()
	}
	return strings.Join(options, ","), nil
}

// busyPause is the time between two attempts to unmount a file system that is in use.
const busyPause = 100 * time.Millisecond

// endedTask is the content of the file of a task whose container has ended, or did not get the file system.
const endedTask = "ended\n"

// Unmount implements [exec.Volumes].
func (m *Manager) Unmount(ctx context.Context, task id.ID) error {
	return m.forEach(ctx, task, m.unmountAfter)
}

// unmountAfter unmounts the file system of a volume if a task was the last one that ran with it. For a
// pinned or anonymous volume without one, it records the end of the task.
func (m *Manager) unmountAfter(ctx context.Context, name string, task id.ID) error {
	r, err := m.read(name)
	if err == nil && r.guardsData() {
		return m.recordEnd(ctx, name, task)
	}
	if err == nil && r.isKeepable() {
		defer m.notifyEnded()
		return m.recordEnd(ctx, name, task)
	}
	if err != nil || r.Options["device"] == "" {
		return err
	}
	leave, err := m.locks.Lock(ctx, name)
	if err != nil {
		return err
	}
	if err := os.WriteFile(m.path(name, tasksDir, task.String()), []byte(endedTask), 0o600); err != nil {
		leave()
		return err
	}
	if runs, err := m.runsWith(name); err != nil || runs {
		leave()
		return err
	}
	unmounted := make(chan error, 1)
	go func() { // while the server of a network file system does not answer, the kernel waits
		defer leave()
		err := m.unmount(name, r.Options)
		for errors.Is(err, unix.EBUSY) && wait.Sleep(ctx, busyPause) { // for example, a measurement reads a directory
			err = m.unmount(name, r.Options)
		}
		unmounted <- err
	}()
	select {
	case err := <-unmounted:
		return err
	case <-ctx.Done():
		return fmt.Errorf("unmount %s: %w", m.path(name, dataDir), ctx.Err())
	}
}

// unmount unmounts the file system that mount has mounted.
func (m *Manager) unmount(name string, options map[string]string) error {
	if call := m.late.get(name); call != nil { // the file system can still appear
		return fmt.Errorf("%s has not ended yet: try again in some minutes", call.what)
	}
	if options["device"] == "" {
		return nil // a file system there belongs to the operator
	}
	target := m.path(name, dataDir)
	if mounted, err := mountinfo.Mounted(target); err != nil || !mounted {
		return err
	}
	if err := unix.Unmount(target, unix.UMOUNT_NOFOLLOW); err != nil {
		return fmt.Errorf("unmount %s: %w", target, err)
	}
	return nil
}
