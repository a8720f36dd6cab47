package containerd

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"

	"github.com/skep-project/skep/agent/containerd/images"
	"github.com/skep-project/skep/agent/exec"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
)

// newImageStore returns the store for the images of r.
func (r *Runtime) newImageStore() *images.Store {
	return images.New(r.client, imageRuntime{r}, images.Config{
		StateDir: r.cfg.StateDir, BundleDirs: r.cfg.BundleDirs, HostsDir: r.cfg.HostsDir,
		CredentialHelpers: r.cfg.CredentialHelpers, CredentialHelperEnv: r.cfg.CredentialHelperEnv,
		CleanupAbove: r.cfg.ImageCleanupAbove, Log: r.cfg.Log,
	})
}

// imageRuntime is the [images.Runtime] of a Runtime.
type imageRuntime struct{ *Runtime }

func (r imageRuntime) WithNamespace(ctx context.Context) context.Context { return r.withNamespace(ctx) }

func (r imageRuntime) WrapError(operation string, err error) error {
	return r.wrapError(operation, err)
}

func (r imageRuntime) Snapshotter(ctx context.Context) (string, error) { return r.snapshotter(ctx) }

func (r imageRuntime) ImageDir(ctx context.Context) (string, error) { return r.imageDir(ctx) }

// ImageUses counts held tasks and containers. Containers of other nodes and clusters count, because they need their image too.
func (r imageRuntime) ImageUses(ctx context.Context, only string) (map[string]localv1.ImageUse, error) {
	kept, err := r.keptImages() // first, because a task releases its image after it has created its container
	if err != nil {
		return nil, err
	}
	var filters []string
	if only != "" {
		filters = append(filters, fmt.Sprintf("image==%q", only))
	}
	all, err := r.client.ContainerService().List(ctx, filters...)
	if err != nil {
		return nil, err
	}
	uses := map[string]localv1.ImageUse{}
	for _, name := range kept {
		uses[name] = localv1.ImageUse_IMAGE_USE_RUNNING
	}
	for _, c := range all {
		use := localv1.ImageUse_IMAGE_USE_RUNNING
		if neverStarts := c.Labels[labelNoStart] != "" && c.Labels[labelStarted] == ""; neverStarts || exitOf(c.Labels) != nil {
			use = localv1.ImageUse_IMAGE_USE_ENDED
		}
		uses[c.Image] = max(uses[c.Image], use)
	}
	return uses, nil
}

// LastImages returns, for each service, the image of the newest container that was started. A task that waits for this node needs
// it, but the node does not know such tasks. The managers end the protection when they delete the ended tasks.
func (r imageRuntime) LastImages(ctx context.Context) ([]string, error) {
	started, err := r.client.ContainerService().List(r.withNamespace(ctx), fmt.Sprintf("labels.%q", labelStarted))
	if err != nil {
		return nil, r.wrapError("list images: containers", err)
	}
	type owner struct{ node, service string }
	last, newest := make(map[owner]string), make(map[owner]uint64)
	for _, c := range started {
		o := owner{c.Labels[exec.LabelNode], c.Labels[exec.LabelService]}
		if index, err := strconv.ParseUint(c.Labels[exec.LabelIndex], 10, 64); err == nil && index >= newest[o] {
			last[o], newest[o] = c.Image, index
		}
	}
	return slices.Collect(maps.Values(last)), nil
}
