package containerd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"

	"github.com/containerd/containerd/v2/client"
	"github.com/containerd/containerd/v2/core/containers"
	continuity "github.com/containerd/continuity/fs"
	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/placeholder"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/internal/volumespec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// errNoVolumes rejects a task with volumes if there is no Config.Volumes.
var errNoVolumes = taskstate.Reject(errors.New("this node has no volumes"))

func isVolume(m *modelv1.Mount) bool { return m.GetType() == modelv1.MountType_MOUNT_TYPE_VOLUME }

// An attachedVolume is a volume of the task.
type attachedVolume struct {
	exec.Volume
	// noCopy is true if the volume gets no content from the image.
	noCopy bool
	// isSnapshot is true if the mount has a snapshot, with any method.
	isSnapshot bool
	// holdsData is true if the volume is meant for data that outlives the task.
	holdsData bool
	// subpath is the part of the volume that the container sees, which is mounted at source
	// while the container starts. It is empty for the whole volume.
	dir, subpath, source string
}

// attachVolumes attaches the volumes of the task and replaces the sources of their mounts in tmpl by
// paths on this host. With started, the volumes must exist.
func (c *controller) attachVolumes(ctx context.Context, tmpl *modelv1.TaskTemplate, started bool) ([]attachedVolume, error) {
	var out []attachedVolume
	for i, m := range tmpl.GetContainer().GetMounts() {
		if !isVolume(m) {
			continue
		}
		v, err := c.attachVolume(ctx, m, started)
		if err == nil && isCopied(m) {
			v.dir, err = c.copyDir(i, v.Volume)
		}
		if err != nil {
			return nil, err
		}
		v.source = v.dir
		if v.subpath != "" {
			v.source = filepath.Join(c.subpathsDir(c.ContainerID()), strconv.Itoa(i))
			if err := v.prepareSubpath(); err != nil {
				return nil, err
			}
		}
		m.Source, m.ReadOnly = v.source, m.GetReadOnly() || v.isSnapshot
		out = append(out, v)
	}
	return out, nil
}

// attachVolume attaches the volume of one mount.
func (c *controller) attachVolume(ctx context.Context, m *modelv1.Mount, mustExist bool) (v attachedVolume, err error) {
	if c.cfg.Volumes == nil {
		return v, errNoVolumes
	}
	if v.Volume, err = exec.VolumeOf(m, c.spec.Pins); err != nil {
		return v, err
	}
	if volumespec.IsNamedVolume(m) { // another container of the slot can use its file system on another host
		if err := c.startGuard(ctx); err != nil {
			return v, err
		}
	}
	v.subpath, v.isSnapshot, v.MustExist = m.GetVolumeSubpath(), volumespec.IsSnapshot(m), mustExist
	v.noCopy = m.GetVolumeNocopy() || v.subpath != "" || v.isSnapshot
	v.holdsData = volumespec.HoldsData(m)
	v.dir, err = c.cfg.Volumes.Attach(ctx, c.spec.Task, c.withOwner(v.Volume))
	return v, err
}

// withOwner returns v with the team, the service and the slot of the task.
func (c *controller) withOwner(v exec.Volume) exec.Volume {
	if c.spec.Team != nil {
		v.Team = c.spec.Team()
	}
	v.Service, v.Slot = cmp.Or(c.spec.ServiceName, c.spec.Service.String()), c.spec.Slot
	return v
}

// fillVolumes copies the content of the image into the volumes that are empty. It must follow the
// creation of the container's snapshot.
func (c *controller) fillVolumes(volumes []attachedVolume) client.NewContainerOpts {
	return func(ctx context.Context, cl *client.Client, container *containers.Container) error {
		var empty []attachedVolume
		for _, v := range volumes {
			if !v.noCopy {
				empty = append(empty, v)
			}
		}
		if len(empty) == 0 {
			return nil
		}
		mounts, err := cl.SnapshotService(container.Snapshotter).Mounts(ctx, container.SnapshotKey)
		if err != nil {
			return err
		}
		return c.readSnapshot(mounts, func(root string) error {
			for _, v := range empty {
				if err := c.fillVolume(ctx, v.Volume, root); err != nil {
					return err
				}
			}
			return nil
		})
	}
}

// fillVolume copies the directory that the image has at the target of a volume. root is the image's
// file system.
func (c *controller) fillVolume(ctx context.Context, v exec.Volume, root string) error {
	source, err := continuity.RootPath(root, v.Target) // the image can have links there
	if err != nil {
		return err
	}
	if info, err := os.Stat(source); errors.Is(err, fs.ErrNotExist) || err == nil && !info.IsDir() {
		return nil
	}
	leave, err := c.gate.Enter(ctx, volumeKeys(v.Name)...)
	if err != nil {
		return err
	}
	defer leave()
	return c.cfg.Volumes.Fill(ctx, c.spec.Task, v, source)
}

// mountVolumes makes the volumes of a container available that is about to start: after a reboot, their
// file systems are not mounted.
func (c *controller) mountVolumes(ctx context.Context) error {
	if !slices.ContainsFunc(c.spec.Template.GetContainer().GetMounts(), isVolume) {
		return nil
	}
	tmpl, err := placeholder.Expand(c.spec.Placeholders())
	if err == nil {
		err = c.unmountSubpaths(c.ContainerID()) // of a start that was interrupted
	}
	if err != nil {
		return err
	}
	volumes, err := c.attachVolumes(ctx, tmpl, true)
	if err != nil {
		return err
	}
	for _, v := range volumes {
		if v.subpath != "" {
			if err := v.mountSubpath(); err != nil {
				return err
			}
		}
	}
	return nil
}

// The container of another task can replace a directory in a volume by a link while this one starts.
// So the part of a volume is mounted at a path that no container reaches, and runc uses that one. The
// host has it mounted only until runc has created the container.

// subpathsDir returns the directory for the mounted parts of volumes.
func (r *Runtime) subpathsDir(container string) string {
	return filepath.Join(r.taskDir(container), "volumes")
}

// openSubpath opens the part of the volume. It follows no link out of the volume.
func (v *attachedVolume) openSubpath() (*os.File, error) {
	root, err := os.OpenRoot(v.dir)
	if err != nil {
		return nil, err
	}
	f, err := openPath(root, v.subpath)
	if err = errors.Join(err, root.Close()); err != nil {
		return nil, taskstate.Reject(fmt.Errorf("volume %s: volume-subpath %s must exist in the volume: %w", v.Name, v.subpath, err))
	}
	return f, nil
}

// openPath returns an O_PATH descriptor for a file below root. A container can put a device file into a volume, and a real
// open would reach its driver as root.
func openPath(root *os.Root, name string) (*os.File, error) {
	const maxLinks = 8 // as in os.Root
	for range maxLinks + 1 {
		f, err := root.OpenFile(name, unix.O_PATH, 0) // for a link at the end of name, it returns the link itself
		if err != nil {
			return nil, err
		}
		info, err := f.Stat()
		if err == nil && info.Mode().Type() != fs.ModeSymlink {
			return f, nil
		}
		target, linkErr := root.Readlink(name)
		if err := errors.Join(err, linkErr, f.Close()); err != nil {
			return nil, err
		}
		dir, _ := filepath.Split(name)
		if name = target; !filepath.IsAbs(target) { // root refuses an absolute one
			name = dir + target
		}
	}
	return nil, unix.ELOOP
}

// prepareSubpath creates the file or directory at which mountSubpath mounts.
func (v *attachedVolume) prepareSubpath() error {
	f, err := v.openSubpath()
	if err != nil {
		return err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return err
	}
	if info.IsDir() {
		return os.MkdirAll(v.source, 0o700)
	}
	return errors.Join(os.MkdirAll(filepath.Dir(v.source), 0o700), os.WriteFile(v.source, nil, 0o600))
}

func (v *attachedVolume) mountSubpath() error {
	f, err := v.openSubpath()
	if err != nil {
		return err
	}
	defer f.Close()
	if err := unix.Mount("/proc/self/fd/"+strconv.Itoa(int(f.Fd())), v.source, "", unix.MS_BIND|unix.MS_REC, ""); err != nil {
		return fmt.Errorf("volume %s: mount %s: %w", v.Name, v.subpath, err)
	}
	return nil
}

// unmountSubpaths removes the mounted parts of volumes from the host. When it returns nil, the
// directory can be deleted: no volume is mounted below it.
func (r *Runtime) unmountSubpaths(container string) error {
	dir := r.subpathsDir(container)
	parts, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	for _, part := range parts {
		var failed error
		for failed == nil { // several starts can have been interrupted
			failed = unix.Unmount(filepath.Join(dir, part.Name()), unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW)
		}
		if !errors.Is(failed, unix.EINVAL) { // EINVAL: nothing is mounted there
			err = errors.Join(err, fmt.Errorf("unmount a part of a volume: %w", failed))
		}
	}
	return err
}
