package containerd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"slices"
	"syscall"

	"github.com/containerd/containerd/v2/client"
	"github.com/containerd/containerd/v2/core/containers"
	continuity "github.com/containerd/continuity/fs"

	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/internal/volumespec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func hasClusterVolumes(tmpl *modelv1.TaskTemplate) bool {
	return slices.ContainsFunc(tmpl.GetContainer().GetMounts(), volumespec.IsCluster)
}

// locateClusterVolumes replaces the names of the cluster volumes in tmpl by their directories. It returns the writable mounts.
func (c *controller) locateClusterVolumes(tmpl *modelv1.TaskTemplate) (writable []*modelv1.Mount, err error) {
	for _, m := range tmpl.GetContainer().GetMounts() {
		if !volumespec.IsCluster(m) {
			continue
		}
		volume, assigned := c.spec.ClusterVolumes[m.GetSource()]
		if !assigned || c.spec.CSI == nil {
			return nil, taskstate.Reject(fmt.Errorf("cluster volume %s is not assigned to the task", m.GetSource()))
		}
		if m.Source = c.spec.CSI.VolumeDir(volume); !m.GetReadOnly() {
			writable = append(writable, m)
		}
	}
	return writable, nil
}

// ownClusterVolumes gives empty cluster volumes the owner and mode that the image has at their targets, so that its user can
// write. It copies no files, because several hosts can have the volume. It must follow the creation of the container's snapshot.
func (c *controller) ownClusterVolumes(volumes []*modelv1.Mount) client.NewContainerOpts {
	return func(ctx context.Context, cl *client.Client, container *containers.Container) error {
		if len(volumes) == 0 {
			return nil
		}
		mounts, err := cl.SnapshotService(container.Snapshotter).Mounts(ctx, container.SnapshotKey)
		if err != nil {
			return err
		}
		return c.readSnapshot(mounts, func(root string) error {
			for _, m := range volumes {
				inImage, err := continuity.RootPath(root, m.GetTarget())
				if err != nil {
					return err
				}
				if info, err := os.Stat(inImage); err == nil && info.IsDir() {
					c.ownClusterVolume(ctx, m.GetSource(), info)
				}
			}
			return nil
		})
	}
}

// ownClusterVolume only logs a failure, because many file servers deny root the change.
func (c *controller) ownClusterVolume(ctx context.Context, dir string, like fs.FileInfo) {
	done := make(chan struct{})
	go func() { // ends when the file system answers
		defer close(done)
		if err := copyOwner(dir, like); err != nil {
			c.cfg.Log.InfoContext(ctx, "giving an empty cluster volume the owner from the image failed, starting the container anyway",
				slog.String("task", c.ContainerID()), slog.Any("err", err))
		}
	}()
	idle(ctx, done, lookTimeout)
}

// copyOwner changes dir only if it is empty and belongs to root. It keeps the driver's mode if like is an ordinary directory of root.
func copyOwner(dir string, like fs.FileInfo) error {
	want, ok := like.Sys().(*syscall.Stat_t)
	if !ok || want.Uid|want.Gid == 0 && like.Mode().Perm() == 0o755 {
		return nil
	}
	d, err := os.Open(dir)
	if err != nil {
		return err
	}
	defer d.Close()
	var has syscall.Stat_t
	if err := syscall.Fstat(int(d.Fd()), &has); err != nil || has.Uid != 0 {
		return err
	}
	if _, err := d.Readdirnames(1); !errors.Is(err, io.EOF) {
		return err
	}
	if err := d.Chown(int(want.Uid), int(want.Gid)); err != nil {
		return err
	}
	return d.Chmod(like.Mode())
}
