package containerd

import (
	"context"
	"fmt"

	"github.com/containerd/containerd/v2/core/content"
	"github.com/containerd/containerd/v2/core/snapshots"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/id"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
)

// imageDir returns a directory of the file system that holds images and the files of containers.
func (r *Runtime) imageDir(ctx context.Context) (string, error) {
	snapshotter, err := r.snapshotter(ctx)
	if err != nil {
		return "", err
	}
	resp, err := r.client.IntrospectionService().Plugins(ctx, "type==io.containerd.snapshotter.v1,id=="+snapshotter)
	if err != nil {
		return "", r.wrapError("disk usage of images", err)
	}
	root := ""
	for _, p := range resp.Plugins {
		root = p.Exports["root"]
	}
	if root == "" {
		return "", fmt.Errorf("disk usage of images: containerd at %s does not report the directory of its snapshotter %s", r.cfg.Address, snapshotter)
	}
	return root, nil
}

// DiskObjects returns the images and each container, and a directory of their file system.
func (r *Runtime) DiskObjects(ctx context.Context) (dir string, all []exec.DiskObject, err error) {
	if dir, err = r.imageDir(ctx); err != nil {
		return "", nil, err
	}
	name, err := r.snapshotter(ctx)
	if err != nil {
		return "", nil, err
	}
	store := r.client.SnapshotService(name)
	var layers []string
	all = []exec.DiskObject{{
		About: &dispatchv1.DiskObject{Kind: dispatchv1.DiskObject_KIND_IMAGES}, Dir: dir,
		Measure: func(ctx context.Context) (exec.DiskSize, error) { return r.measureImages(ctx, store, layers) },
	}}
	err = store.Walk(r.withNamespace(ctx), func(_ context.Context, s snapshots.Info) error {
		if task, err := id.Parse(s.Name); err == nil {
			all = append(all, exec.DiskObject{
				About: &dispatchv1.DiskObject{Kind: dispatchv1.DiskObject_KIND_CONTAINER, Task: task.Bytes()}, Dir: dir,
				Measure: func(ctx context.Context) (exec.DiskSize, error) { return r.measureSnapshots(ctx, store, s.Name) },
			})
		} else {
			layers = append(layers, s.Name)
		}
		return nil
	})
	return dir, all, r.wrapError("list the files of containers", ignoreNotFound(err))
}

// measureImages returns the size of the unpacked layers and of the downloads.
func (r *Runtime) measureImages(ctx context.Context, store snapshots.Snapshotter, layers []string) (exec.DiskSize, error) {
	size, err := r.measureSnapshots(ctx, store, layers...)
	if err != nil {
		return size, err
	}
	err = r.client.ContentStore().Walk(r.withNamespace(ctx), func(blob content.Info) error {
		size.Bytes += uint64(max(0, blob.Size))
		size.Files++
		return nil
	})
	return size, err
}

func (r *Runtime) measureSnapshots(ctx context.Context, store snapshots.Snapshotter, names ...string) (size exec.DiskSize, err error) {
	for _, name := range names {
		u, err := store.Usage(r.withNamespace(ctx), name)
		if ignoreNotFound(err) != nil {
			return size, err
		}
		size.Bytes += uint64(max(0, u.Size))
		size.Files += uint64(max(0, u.Inodes))
	}
	return size, nil
}
