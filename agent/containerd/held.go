package containerd

import (
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"

	"github.com/containerd/containerd/v2/client"
	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/internal/volumespec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// keptImageFile exists in the directory of a held task that has no container. It has the name of the task's image.
const keptImageFile = "image"

// PrepareHeld creates no container for a task with named or cluster volumes. The predecessor can have their file systems mounted on
// another host, and the creation would fill an empty volume from an image that may never run.
func (c *controller) PrepareHeld(ctx context.Context) error {
	return c.prepare(ctx, func(ctx context.Context, tmpl *modelv1.TaskTemplate, img client.Image) error {
		if err := c.preflight(ctx, tmpl, img); err != nil {
			return c.createError(err)
		}
		if !volumespec.HasNamedVolumes(c.spec.Template) && !hasClusterVolumes(tmpl) {
			return c.create(ctx, tmpl, img)
		}
		if err := c.checkWithoutVolumes(ctx, tmpl, img); err != nil {
			return err
		}
		return c.keepImage(img)
	})
}

// checkWithoutVolumes returns the rejections of create that need neither a volume nor a container.
func (c *controller) checkWithoutVolumes(ctx context.Context, tmpl *modelv1.TaskTemplate, img client.Image) error {
	if c.cfg.Volumes == nil {
		return errNoVolumes
	}
	about, err := img.Spec(ctx)
	if err != nil {
		return c.createError(err)
	}
	tmpl.Container.Mounts = slices.DeleteFunc(tmpl.GetContainer().GetMounts(), isVolume) // Expand has made a copy
	tmpl.Container.Mounts = slices.DeleteFunc(tmpl.GetContainer().GetMounts(), volumespec.IsCluster)
	if _, err := c.specOpts(c.spec, tmpl, about.Config, nil, nil); err != nil {
		return taskstate.Reject(err)
	}
	_, err = c.devices.SpecOpts(tmpl.GetContainer().GetDevices())
	return taskstate.Reject(err)
}

func (r *Runtime) keptImagePath(container string) string {
	return filepath.Join(r.taskDir(container), keptImageFile)
}

// keepImage protects an image from the removal of unused images, also by a later process.
func (c *controller) keepImage(img client.Image) error {
	if err := os.MkdirAll(c.taskDir(c.ContainerID()), 0o700); err != nil {
		return c.createError(err)
	}
	if err := os.WriteFile(c.keptImagePath(c.ContainerID()), []byte(img.Name()), 0o600); err != nil {
		return c.createError(err)
	}
	return nil
}

// keptImage returns the image that the task has kept, or a not-found error. It can be a substitute, so the start of a
// released task does not wait for a registry that is away.
func (c *controller) keptImage(ctx context.Context) (client.Image, error) {
	name, err := os.ReadFile(c.keptImagePath(c.ContainerID()))
	if err != nil || len(name) == 0 { // empty after a power failure
		return nil, errdefs.ErrNotFound
	}
	return c.LocalImage(ctx, string(name))
}

// releaseImage ends the protection of keepImage.
func (c *controller) releaseImage(ctx context.Context) {
	if err := os.Remove(c.keptImagePath(c.ContainerID())); err != nil && !errors.Is(err, fs.ErrNotExist) {
		c.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "releasing the image of a held task failed, keeping it until the task is removed",
			slog.String("task", c.ContainerID()), slog.Any("err", err))
	}
}

// keptImages returns the names of the images that held tasks keep.
func (r *Runtime) keptImages() (names []string, err error) {
	dirs, err := r.taskDirs()
	if err != nil {
		return nil, err
	}
	for dir := range dirs {
		switch name, err := os.ReadFile(r.keptImagePath(dir)); {
		case err == nil:
			names = append(names, string(name))
		case !errors.Is(err, fs.ErrNotExist):
			return nil, err
		}
	}
	return names, nil
}
