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
// returns the volumes with their mounts, which must precede all others: those can be below them. own are the volumes of the service.
func (c *controller) attachImageVolumes(ctx context.Context, tmpl *modelv1.TaskTemplate, img imagespec.ImageConfig, own []attachedVolume) (volumes []attachedVolume, mounts []specs.Mount, err error) {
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
		v := attachedVolume{Volume: exec.Volume{Target: target, Beside: volumesBeside(target, own)}}
		if v.source, err = c.cfg.Volumes.Attach(ctx, c.spec.Task, c.withOwner(v.Volume)); err != nil {
			return nil, nil, err
		}
		volumes = append(volumes, v)
		mounts = append(mounts, specs.Mount{Type: "bind", Source: v.source, Destination: target, Options: []string{"rbind", "rprivate", "rw"}})
	}
	return volumes, mounts, nil
}

// scratchPaths are where programs keep files that they can lose. Images declare them to get a writable directory.
var scratchPaths = []string{"/tmp", "/run", "/var/tmp", "/var/run", "/var/cache", "/var/log"}

// volumesBeside returns the volumes of the service that must not stay empty while the task fills the declared volume at target.
func volumesBeside(target string, own []attachedVolume) (named []exec.Volume) {
	if slices.ContainsFunc(scratchPaths, func(dir string) bool { return strings.HasPrefix(target+"/", dir+"/") }) {
		return nil
	}
	for _, v := range own {
		if v.holdsData {
			named = append(named, v.Volume)
		}
	}
	return named
}

// imageVolumes returns the paths that need a volume, parents first. It omits those in a mount of the
// service, which would otherwise not get the data that containers write there. It also omits paths that
// belong to the kernel.
func imageVolumes(declared map[string]struct{}, c *modelv1.ContainerSpec) []string {
	covered := []string{"/proc", "/sys", "/dev"}
	for _, m := range c.GetMounts() {
		covered = append(covered, path.Clean(m.GetTarget()))
	}
	targets := make(map[string]bool)
	for declaredPath := range declared {
		target := path.Join("/", declaredPath)
		inMount := slices.ContainsFunc(covered, func(dir string) bool { return strings.HasPrefix(target+"/", dir+"/") })
		if target != "/" && !inMount {
			targets[target] = true
		}
	}
	return slices.Sorted(maps.Keys(targets))
}
