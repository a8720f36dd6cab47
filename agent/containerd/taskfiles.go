package containerd

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"

	specs "github.com/opencontainers/runtime-spec/specs-go"
	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/agent/containerd/containerinit"
	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/filespec"
	"github.com/skep-project/skep/internal/idmap"
	"github.com/skep-project/skep/internal/sealed"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// Secrets and configs are files in a tmpfs of the task. The host has it mounted only while runc
// creates the container, whose own mounts then keep it: the data disappears with the container.

// filesDir returns the directory where the tmpfs of a task is mounted.
func (r *Runtime) filesDir(container string) string {
	return filepath.Join(r.taskDir(container), "files")
}

// fileMounts returns the mounts of the task's secrets and configs. The sources exist only while the
// container starts.
func (c *controller) fileMounts(tmpl *modelv1.TaskTemplate) []specs.Mount {
	var out []specs.Mount
	for i, r := range filespec.References(tmpl) {
		out = append(out, specs.Mount{
			Type: "bind", Source: filepath.Join(c.filesDir(c.ContainerID()), strconv.Itoa(i)), Destination: r.GetTarget(),
			// Without noexec, because scripts in configs are common.
			Options: []string{"bind", "rprivate", "ro", "nosuid", "nodev"},
		})
	}
	return out
}

// variablesMount returns the mount of the secret variables, which follow the secrets and configs.
func (c *controller) variablesMount() specs.Mount {
	name := strconv.Itoa(len(filespec.References(c.spec.Template)))
	return readOnly(filepath.Join(c.filesDir(c.ContainerID()), name), containerinit.VariablesPath)
}

// mountFiles writes the task's secrets and configs into a new tmpfs. It waits until the node has
// their data. The secret variables are one more file, which only user can read.
func (c *controller) mountFiles(ctx context.Context, user specs.User) error {
	refs := filespec.References(c.spec.Template)
	if len(refs) == 0 {
		return nil
	}
	contents, size, err := exec.ReadFiles(ctx, c.spec)
	if err != nil {
		return err
	}
	variables, err := exec.SecretVariables(c.spec, contents)
	if err != nil {
		return err
	}
	if n := len(variables.Reveal()); n > 0 {
		refs = append(refs, &modelv1.FileReference{Name: "variables", Uid: user.UID, Gid: user.GID, Mode: new(uint32(0o400))})
		contents, size = append(contents, variables), size+n
	}
	dir := c.filesDir(c.ContainerID())
	err = errors.Join(c.unmountFiles(c.ContainerID()), os.MkdirAll(dir, 0o700), c.recordFilesSize(size), mountTmpfs(dir, size, len(refs)))
	if err != nil {
		return fmt.Errorf("create a tmpfs for secrets and configs: %w", err)
	}
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	for i, r := range refs {
		if err = writeTaskFile(root, strconv.Itoa(i), contents[i], r, c.ranges.Of(c.spec.Task)); err != nil {
			err = fmt.Errorf("write secret or config %s: %w", r.GetName(), err)
			break
		}
	}
	return errors.Join(err, root.Close())
}

// mountTmpfs mounts a tmpfs for so many files with size bytes in total. Linux 6.4 and later never
// swap it to a disk. Linux 6.6 and later subtract the labels of SELinux and Smack from the space for
// inodes, so there is space for twice as many.
func mountTmpfs(dir string, size, files int) error {
	options := fmt.Sprintf("mode=0700,size=%d,nr_inodes=%d", size+(files+1)*os.Getpagesize(), 2*(files+1))
	err := unix.Mount("tmpfs", dir, "tmpfs", unix.MS_NOSUID|unix.MS_NODEV, options+",noswap")
	if errors.Is(err, unix.EINVAL) {
		err = unix.Mount("tmpfs", dir, "tmpfs", unix.MS_NOSUID|unix.MS_NODEV, options)
	}
	return err
}

// writeTaskFile writes a secret or config. The owner is set before the mode, because a change of
// the owner clears some bits of the mode.
func writeTaskFile(root *os.Root, name string, data sealed.Secret, r *modelv1.FileReference, ids idmap.Map) error {
	uid, _ := ids.ToHost(r.GetUid()) // namedIDs has both
	gid, _ := ids.ToHost(r.GetGid())
	f, err := root.OpenFile(name, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	_, err = f.Write(data.Reveal())
	return errors.Join(err, f.Chown(int(uid), int(gid)), unix.Fchmod(int(f.Fd()), r.GetMode()), f.Close())
}

// unmountFiles removes the tmpfs and the parts of volumes from the host. A container that was created
// with them keeps its files. The names are deleted first, because another container with a bind mount
// of / can have a copy of the mount.
func (r *Runtime) unmountFiles(container string) error {
	if err := r.unmountSubpaths(container); err != nil {
		return err
	}
	dir := r.filesDir(container)
	names, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	for _, f := range names {
		err = errors.Join(err, os.Remove(filepath.Join(dir, f.Name())))
	}
	failed := unix.Unmount(dir, unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW)
	if errors.Is(failed, unix.EINVAL) { // not mounted
		failed = nil
	}
	return errors.Join(err, failed)
}
