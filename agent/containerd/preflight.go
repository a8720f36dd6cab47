package containerd

import (
	"cmp"
	"context"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path"
	"slices"
	"strings"

	"github.com/containerd/containerd/v2/client"
	imagespec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/skep-project/skep/internal/filespec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// preflight returns an error if the node or the image shows that a task cannot start. runc finds that only at the
// start, when the task before it has stopped. In doubt, each check accepts the task.
func (c *controller) preflight(ctx context.Context, tmpl *modelv1.TaskTemplate, img client.Image) error {
	if err := checkSysctls(os.DirFS("/proc/sys"), tmpl.GetContainer().GetSysctls()); err != nil {
		return err
	}
	about, err := img.Spec(ctx)
	if err != nil {
		return err
	}
	return c.readImage(ctx, img, func(root string) error {
		image := os.DirFS(root)
		user, err := c.imageUser(ctx, root, tmpl, about.Config)
		checkFile := func(r *modelv1.FileReference) error {
			return c.executorOf(tmpl, user).check(r, func() bool { return c.isScript(ctx, r) })
		}
		return cmp.Or(checkPaths(image, tmpl, about.Config), err, findProgram(image, tmpl, about.Config, checkFile))
	})
}

// checkSysctls compares the names of sysctls with the host's /proc/sys.
func checkSysctls(kernel fs.FS, sysctls map[string]string) error {
	for _, name := range slices.Sorted(maps.Keys(sysctls)) {
		switch {
		case strings.HasPrefix(name, "vm."):
			return fmt.Errorf("sysctl %s: it applies to the whole host, so set it there", name)
		case lacksSysctl(kernel, name):
			return fmt.Errorf("sysctl %s: the kernel of this node has no such setting", name)
		}
	}
	return nil
}

// lacksSysctl returns false for settings that a module or an interface of the container can still add: those in a
// missing directory, and those of netfilter.
func lacksSysctl(kernel fs.FS, name string) bool {
	file := path.Clean(strings.ReplaceAll(name, ".", "/"))
	dir := path.Dir(file)
	if _, err := fs.Stat(kernel, dir); err != nil || dir == "net" || dir == "net/netfilter" {
		return false
	}
	_, err := fs.Stat(kernel, file)
	return isMissing(err)
}

// checkPaths compares the mounts and the working directory of a task with the files of its image.
func checkPaths(image fs.FS, tmpl *modelv1.TaskTemplate, config imagespec.ImageConfig) error {
	targets := mountTargets(tmpl, config)
	if len(targets) > maxResolvedPaths || len(tmpl.GetContainer().GetDevices()) > 0 { // a CDI device can add mounts
		return nil
	}
	files, isDir := newContainerFiles(image, targets), mountKinds(tmpl)
	for _, target := range slices.Sorted(maps.Keys(isDir)) {
		switch info, err := files.withoutMount(target).stat(target); {
		case err != nil, info.IsDir() == isDir[target]:
		case info.IsDir():
			return fmt.Errorf("mount at %q: the source is a file, but the image has a directory there", target)
		default:
			return fmt.Errorf("mount at %q: the source is a directory, but the image has a file there", target)
		}
	}
	dir := workdir(config, tmpl.GetContainer())
	if info, err := files.stat(dir); err == nil && !info.IsDir() {
		return fmt.Errorf("working directory %q: it is a file in the image", dir)
	}
	return nil
}

// mountKinds reports by target whether a mount is a directory. It leaves out volumes, whose subpath can be a file.
func mountKinds(tmpl *modelv1.TaskTemplate) map[string]bool {
	isDir := make(map[string]bool)
	for _, m := range tmpl.GetContainer().GetMounts() {
		switch m.GetType() {
		case modelv1.MountType_MOUNT_TYPE_TMPFS, modelv1.MountType_MOUNT_TYPE_CLUSTER:
			isDir[m.GetTarget()] = true
		case modelv1.MountType_MOUNT_TYPE_BIND:
			if source, err := os.Stat(m.GetSource()); err == nil {
				isDir[m.GetTarget()] = source.IsDir()
			}
		default:
		}
	}
	for _, r := range filespec.References(tmpl) {
		isDir[r.GetTarget()] = false
	}
	return isDir
}
