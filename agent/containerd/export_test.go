package containerd

import (
	"context"
	"io"
	"time"

	specs "github.com/opencontainers/runtime-spec/specs-go"

	"github.com/skep-project/skep/agent/exec"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
)

// MountFiles mounts the secrets and configs of a task on the host, as its start does. It returns the
// directory.
func MountFiles(ctx context.Context, c exec.Controller) (dir string, err error) {
	t := c.(*controller)
	return t.filesDir(t.ContainerID()), t.mountFiles(ctx, specs.User{})
}

// FreeDiskSpace calls freeDiskSpace with the given disk usage.
func (r *Runtime) FreeDiskSpace(ctx context.Context, usage func(context.Context) (free, total uint64, err error)) error {
	return r.freeDiskSpace(ctx, usage)
}

// LoadImagesWithSpace calls LoadImages with the given free space of the disk.
func (r *Runtime) LoadImagesWithSpace(ctx context.Context, file io.Reader, space func() (free uint64, known bool)) error {
	_, err := r.loadImages(r.withNamespace(ctx), file, space)
	return err
}

// HostVariant returns the variant of the platform of this host, such as "v3".
func HostVariant() string { return hostPlatform().Variant }

// SetStartTimeout changes the time limit for the start of an additional process.
func (r *Runtime) SetStartTimeout(d time.Duration) { r.startTimeout = d }

// RemoveImageForTest removes one image, and all data that no other image needs.
func (r *Runtime) RemoveImageForTest(ctx context.Context, name string) error {
	_, err := r.removeImage(ctx, &localv1.Image{Name: name})
	return err
}

// RemoveFormerLoads calls removeFormerLoads.
func (r *Runtime) RemoveFormerLoads(ctx context.Context) error { return r.removeFormerLoads(ctx) }
