package containerd

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/opencontainers/runtime-spec/specs-go/features"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/agent/userns"
)

// usernsFault returns why this host cannot run containers with user namespaces, or "". It tries the features and compares no
// versions. After one success it does not try again.
func (r *Runtime) usernsFault(ctx context.Context) (string, error) {
	if r.hasUserns.Load() {
		return "", nil
	}
	if err := userns.Probe(r.cfg.UsernsIDs, r.cfg.StateDir); err != nil {
		return err.Error(), nil //nolint:nilerr // the error is the fault
	}
	if dir := closedDir(filepath.Dir(r.cfg.Address)); dir != "" { // containerd mounts the root of a container below it
		return fmt.Sprintf("their users cannot pass directory %s: chmod o+x %[1]s", dir), nil
	}
	fault, err := r.mappingFault(ctx)
	r.hasUserns.Store(fault == "" && err == nil)
	return fault, err
}

// closedDir returns dir or a parent of it that other users may not search, or "".
func closedDir(dir string) string {
	for ; ; dir = filepath.Dir(dir) {
		if info, err := os.Stat(dir); err == nil && info.Mode().Perm()&0o001 == 0 {
			return dir
		}
		if dir == "/" {
			return ""
		}
	}
}

// mappingFault returns why containerd or runc cannot map the owners of files, or "".
func (r *Runtime) mappingFault(ctx context.Context) (string, error) {
	snapshotter, err := r.snapshotter(ctx)
	if err != nil {
		return "", err
	}
	abilities, err := r.client.GetSnapshotterCapabilities(ctx, snapshotter)
	if err != nil {
		return "", err
	}
	if !slices.Contains(abilities, "remap-ids") { // containerd would copy the image for each task
		return "the snapshotter " + snapshotter + " cannot map owners: want overlayfs, containerd 2.0 and Linux 5.19 or later", nil
	}
	info, err := r.client.RuntimeInfo(ctx, runcRuntime, nil)
	if exec.Unavailable(err) || ctx.Err() != nil {
		return "", err
	}
	if err != nil {
		return "containerd does not report the features of runc: " + err.Error(), nil
	}
	if f, _ := info.Features.(*features.Features); f == nil || f.Linux == nil || f.Linux.MountExtensions == nil || f.Linux.MountExtensions.IDMap == nil {
		return "runc cannot map owners: want version 1.2 or later", nil
	}
	return "", nil
}
