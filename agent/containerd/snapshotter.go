package containerd

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	introspectionapi "github.com/containerd/containerd/api/services/introspection/v1"
	"github.com/containerd/containerd/v2/plugins/snapshots/overlay/overlayutils"
	continuity "github.com/containerd/continuity/fs"
	"github.com/containerd/errdefs/pkg/errgrpc"
	"golang.org/x/sys/unix"
	"google.golang.org/grpc"
)

// This file chooses how containerd stores the layers of images. containerd loads its overlayfs snapshotter without trying a mount, so
// a loaded snapshotter can still fail for each container.

// With the first of these snapshotters, containers share the layers of their images. With the second, each gets a full copy.
const overlaySnapshotter, copyingSnapshotter = "overlayfs", "native"

// ErrNoOverlay is the error for a place at which overlayfs cannot work. A trial that fails for another reason, such as a full disk,
// does not return it.
var ErrNoOverlay = errors.New("overlayfs does not work")

// snapshotter returns the name of the snapshotter to use. Only ErrNoOverlay counts against overlayfs, so that a passing error does not
// take it from a node that uses it. The first trial with a clear result decides for the life of the Runtime.
func (r *Runtime) snapshotter(ctx context.Context) (string, error) {
	if r.cfg.Snapshotter != "" {
		return r.cfg.Snapshotter, nil
	}
	if chosen := r.chosenSnapshotter.Load(); chosen != nil {
		return *chosen, nil
	}
	plugin, err := overlayPlugin(ctx, r.conn)
	if err != nil {
		return "", r.wrapError("choose snapshotter", err)
	}
	name := overlaySnapshotter
	switch err := tryPlugin(plugin); {
	case plugin.GetInitErr() != nil: // the next containerd may load it
		return copyingSnapshotter, nil
	case errors.Is(err, ErrNoOverlay):
		name = copyingSnapshotter
	case err != nil:
		return name, nil
	}
	r.chosenSnapshotter.Store(&name)
	return name, nil
}

// overlayPlugin returns what containerd reports about its overlayfs snapshotter, or nil if it has none.
func overlayPlugin(ctx context.Context, conn *grpc.ClientConn) (*introspectionapi.Plugin, error) {
	resp, err := introspectionapi.NewIntrospectionClient(conn).Plugins(ctx, &introspectionapi.PluginsRequest{
		Filters: []string{"type==io.containerd.snapshotter.v1,id==" + overlaySnapshotter},
	})
	if len(resp.GetPlugins()) == 0 {
		return nil, errgrpc.ToNative(err)
	}
	return resp.GetPlugins()[0], nil
}

// tryPlugin calls TryOverlay for the directory of the result of overlayPlugin.
func tryPlugin(plugin *introspectionapi.Plugin) error {
	switch {
	case plugin == nil:
		return fmt.Errorf("%w: containerd does not have that snapshotter", ErrNoOverlay)
	case plugin.GetInitErr() != nil:
		return fmt.Errorf("%w: containerd has not loaded that snapshotter: %s", ErrNoOverlay, plugin.GetInitErr().GetMessage())
	}
	return TryOverlay(plugin.GetExports()["root"])
}

// TryOverlayOf is like TryOverlay, for the directory in which the containerd at address keeps its images.
func TryOverlayOf(ctx context.Context, address string) error {
	conn, err := dial(strings.TrimPrefix(address, "unix://"))
	if err != nil {
		return err
	}
	defer conn.Close()
	plugin, err := overlayPlugin(ctx, conn)
	if err != nil {
		return fmt.Errorf("ask containerd at %s for the directory of its images: %w", address, err)
	}
	return tryPlugin(plugin)
}

// TryOverlay creates an overlayfs with its layers in a temporary directory in dir, and deletes both. It mounts nothing.
func TryOverlay(dir string) (err error) {
	if _, err := os.Stat(dir); err != nil { // MkdirTemp would take an empty name for /tmp
		return err
	}
	trial, err := os.MkdirTemp(dir, ".skep-check-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(trial)) }()
	if hasTypes, err := continuity.SupportsDType(trial); err == nil && !hasTypes {
		return fmt.Errorf("%w in %s: the file system lacks d_type, as XFS with ftype=0 does", ErrNoOverlay, dir)
	}
	// Without "volatile", the end of the trial waits until the whole file system is on its disk. Older kernels refuse that option.
	if err = createOverlay(trial, "volatile"); errors.Is(err, unix.EINVAL) {
		err = createOverlay(trial)
	}
	switch errno, _ := errors.AsType[unix.Errno](err); {
	case errno == unix.ENODEV:
		return fmt.Errorf("%w: the kernel does not have this file system (%w)", ErrNoOverlay, errno)
	case errors.As(err, new(refusedOverlayError)):
		return fmt.Errorf("%w in %s, which is usual on NFS and on another overlayfs (%w)", ErrNoOverlay, dir, err)
	}
	return err
}

// A refusedOverlayError means that the kernel does not accept the layers of an overlayfs.
type refusedOverlayError struct{ error }

func (e refusedOverlayError) Unwrap() error { return e.error }

// createOverlay creates an overlayfs with new layers in dir, and closes it.
func createOverlay(dir string, flags ...string) error {
	fd, err := unix.Fsopen("overlay", unix.FSOPEN_CLOEXEC)
	if err != nil {
		return fmt.Errorf("open the file system overlay: %w", err)
	}
	defer func() { _ = unix.Close(fd) }() // nothing was written
	for _, option := range []string{"lowerdir", "upperdir", "workdir"} {
		path, err := os.MkdirTemp(dir, option)
		if err != nil {
			return err
		}
		layer, err := os.Open(path)
		if err != nil {
			return err
		}
		defer layer.Close()
		// The real path can be too long for an option, or contain a separator.
		if err := unix.FsconfigSetString(fd, option, fmt.Sprintf("/proc/self/fd/%d", layer.Fd())); err != nil {
			return overlayError(err)
		}
	}
	for _, flag := range flags {
		if err := unix.FsconfigSetFlag(fd, flag); err != nil {
			return overlayError(err)
		}
	}
	return overlayError(unix.FsconfigCreate(fd))
}

// overlayError marks the answers of the kernel that another attempt would also get.
func overlayError(err error) error {
	if slices.Contains([]error{unix.EINVAL, unix.EPERM, unix.EACCES}, err) {
		return refusedOverlayError{err}
	}
	return err
}

// CanMapImages reports whether overlayfs can map the owners of the files in an image. containerd makes the same test when it starts.
func CanMapImages() bool {
	can, err := overlayutils.SupportsIDMappedMounts()
	return can && err == nil
}
