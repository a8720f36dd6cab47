package lab

import (
	"context"
	"fmt"
	"os"
	"path/filepath"

	"github.com/skep-project/skep/cli/lab/hosts"
)

// Share makes a file or directory of this machine available to the host, and returns its path there, which has the same
// last element. The host must not change it.
//
// The original path would only work by chance: a host has its own /tmp, /run and /var/lib, where the clone or the caches
// may be.
func (h *Host) Share(ctx context.Context, path string) (string, error) {
	dir, err := os.MkdirTemp(h.Dir(), "shared-")
	if err == nil {
		err = linkOrCopy(ctx, path, filepath.Join(dir, filepath.Base(path)))
	}
	if err != nil {
		return "", fmt.Errorf("lab: share %s with %s: %w", path, h.Name(), err)
	}
	return filepath.Join(hosts.HostDir, filepath.Base(dir), filepath.Base(path)), nil
}

// linkOrCopy creates hard links, or copies if the two paths are on different mounts.
func linkOrCopy(ctx context.Context, from, to string) error {
	from, err := filepath.EvalSymlinks(from)
	if err != nil {
		return err
	}
	if commandContext(ctx, "cp", "-alT", from, to) == nil {
		return nil
	}
	return commandContext(ctx, "cp", "-aT", from, to)
}
