package containerd

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	containerdmount "github.com/containerd/containerd/v2/core/mount"
)

// readSnapshot mounts the files of a new container read-only below the run directory while read runs. containerd's own
// function mounts them in /tmp, which any user can fill, and can only change that place for the whole process.
func (r *Runtime) readSnapshot(mounts []containerdmount.Mount, read func(root string) error) (err error) {
	if err := os.MkdirAll(r.cfg.RunDir, 0o700); err != nil {
		return err
	}
	root, err := os.MkdirTemp(r.cfg.RunDir, "snapshot-")
	if err != nil {
		return err
	}
	defer func() {
		err = errors.Join(err, containerdmount.UnmountMounts(mounts, root, 0))
		_ = os.Remove(root) // an empty directory does no harm
	}()
	for _, m := range containerdmount.RemoveIDMapOption(containerdmount.RemoveVolatileOption(mounts)) { // with the owners of the image
		m.Options = readOnlyOptions(m.Options)
		if err := m.Mount(root); err != nil {
			return fmt.Errorf("mount the files of the image: %w", err)
		}
	}
	return read(root)
}

// readOnlyOptions returns the options for a read-only mount of the same files. The upper directory of an overlay becomes its
// first lower one, because the kernel syncs the whole disk of an upper directory at the unmount.
func readOnlyOptions(options []string) []string {
	var kept, layers []string
	for _, option := range options {
		switch name, value, _ := strings.Cut(option, "="); name {
		case "upperdir":
			layers = slices.Insert(layers, 0, value)
		case "lowerdir":
			layers = append(layers, value)
		case "workdir", "rw":
		default:
			kept = append(kept, option)
		}
	}
	if len(layers) > 0 {
		kept = append(kept, "lowerdir="+strings.Join(layers, ":"))
	}
	return append(kept, "ro")
}
