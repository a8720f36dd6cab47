package containerd

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	goruntime "runtime"
	"slices"
	"strings"

	"github.com/opencontainers/runtime-spec/specs-go/features"
	"github.com/prometheus/procfs"

	"github.com/skep-project/skep/internal/selinux"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// runcVersion is the annotation that holds runc's version in a runtime's features.
const runcVersion = "org.opencontainers.runc.version"

// Describe returns the host's resources and the version of the container runtime. If containerd does not answer, only the
// version is missing.
func (r *Runtime) Describe(ctx context.Context) (*modelv1.NodeDescription, error) {
	memory, err := memoryTotal()
	if err != nil {
		return nil, fmt.Errorf("describe node: %w", err)
	}
	d := &modelv1.NodeDescription{
		Os:           goruntime.GOOS,
		Architecture: goruntime.GOARCH,
		Resources: &modelv1.Resources{
			NanoCpus:    int64(goruntime.NumCPU()) * 1e9,
			MemoryBytes: memory,
			Generic:     r.cfg.GenericResources,
		},
		Devices: r.devices.List(),
		Selinux: selinux.Enabled(),
	}
	ctx = r.withNamespace(ctx)
	if d.Runtime, err = r.versions(ctx); err == nil {
		d.UsernsFault, err = r.usernsFault(ctx)
	}
	return d, r.wrapError("describe node", err)
}

// versions returns the versions of containerd and runc, for example "containerd 2.3.7, runc 1.5.2".
func (r *Runtime) versions(ctx context.Context) (string, error) {
	version, err := r.client.Version(ctx)
	if err != nil {
		return "", err
	}
	// The version ends in "+unknown" without the build stamp of a release, and in "~ds1"
	// in a distribution.
	number, _, _ := strings.Cut(strings.TrimPrefix(version.Version, "v"), "+")
	if ignoresSyncLayers(number) {
		r.warnedOld.Do(func() {
			r.cfg.Log.WarnContext(ctx, "containerd does not write unpacked images to the disk at once, so a power failure can leave them with empty files; use 1.7.14 or later",
				slog.String("version", number))
		})
	}
	versions := "containerd " + number
	if v := r.runcVersion(ctx); v != "" {
		versions += ", runc " + v
	}
	return versions, nil
}

// ignoresSyncLayers reports whether a version of containerd is known to be older than the option with which it syncs the layers that it unpacks.
func ignoresSyncLayers(version string) bool {
	var major, minor, patch int
	n, _ := fmt.Sscanf(version, "%d.%d.%d", &major, &minor, &patch)
	return n == 3 && slices.Compare([]int{major, minor, patch}, []int{1, 7, 14}) < 0
}

// runcVersion asks containerd for the version of runc; empty before containerd 2.0, which
// does not report it.
func (r *Runtime) runcVersion(ctx context.Context) string {
	info, err := r.client.RuntimeInfo(ctx, runcRuntime, nil)
	if err != nil {
		return ""
	}
	f, ok := info.Features.(*features.Features)
	if !ok {
		return ""
	}
	return f.Annotations[runcVersion]
}

// memoryTotal returns the host's memory in bytes.
func memoryTotal() (int64, error) {
	proc, err := procfs.NewDefaultFS()
	if err != nil {
		return 0, err
	}
	memory, err := proc.Meminfo()
	if err != nil {
		return 0, err
	}
	if memory.MemTotalBytes == nil {
		return 0, errors.New("/proc/meminfo: no line MemTotal")
	}
	return int64(*memory.MemTotalBytes), nil
}
