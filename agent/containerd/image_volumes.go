package containerd

import (
	"context"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	imagespec "github.com/opencontainers/image-spec/specs-go/v1"
	specs "github.com/opencontainers/runtime-spec/specs-go"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// maxImageVolumes limits the volumes that an image declares. A task with more is rejected.
const maxImageVolumes = 100

// attachImageVolumes attaches an anonymous volume for each path that the image declares as a volume. It
// returns the volumes with their mounts, which must precede all others: those can be below them.
func (c *controller) attachImageVolumes(ctx context.Context, tmpl *modelv1.TaskTemplate, img imagespec.ImageConfig) (volumes []attachedVolume, mounts []specs.Mount, err error) {
	defaults, err := defaultsNumbered(tmpl.GetDefaults())
	if err != nil {
		return nil, nil, taskstate.Reject(err)
	}
	if !defaults.imageVolumes || c.cfg.Volumes == nil {
		return nil, nil, nil
	}
	targets := imageVolumes(img.Volumes, tmpl.GetContainer())
	if len(targets) > maxImageVolumes {
		return nil, nil, taskstate.Reject(fmt.Errorf("the image declares %d volumes, at most %d are supported", len(targets), maxImageVolumes))
	}
	for _, target := range targets {
		v := attachedVolume{Volume: exec.Volume{Target: target}}
		if v.source, err = c.cfg.Volumes.Attach(ctx, c.spec.Task, v.Volume); err != nil {
			return nil, nil, err
		}
		volumes = append(volumes, v)
		mounts = append(mounts, specs.Mount{Type: "bind", Source: v.source, Destination: target, Options: []string{"rbind", "rprivate", "rw"}})
	}
	return volumes, mounts, nil
}

// imageVolumes returns the paths that need a volume, parents first. It omits those in a mount of the
// service, which would otherwise not get the data that containers write there. It also omits paths that
// belong to the kernel. If the container can write everywhere, it omits those with a mount of the service below:
// images such as postgres:18 then check for a mount at the former place of their data, and a volume hides it.
func imageVolumes(declared map[string]struct{}, c *modelv1.ContainerSpec) []string {
	covered := []string{"/proc", "/sys", "/dev"}
	for _, m := range c.GetMounts() {
		covered = append(covered, path.Clean(m.GetTarget()))
	}
	targets := make(map[string]bool)
	for declaredPath := range declared {
		target := path.Join("/", declaredPath)
		inMount := slices.ContainsFunc(covered, func(dir string) bool { return strings.HasPrefix(target+"/", dir+"/") })
		hasMount := !c.GetReadOnly() && slices.ContainsFunc(c.GetMounts(), func(m *modelv1.Mount) bool { return strings.HasPrefix(path.Clean(m.GetTarget()), target+"/") })
		if target != "/" && !inMount && !hasMount {
			targets[target] = true
		}
	}
	return slices.Sorted(maps.Keys(targets))
}
