package containerd

import (
	"context"
	"time"

	specs "github.com/opencontainers/runtime-spec/specs-go"

	"github.com/skep-project/skep/agent/exec"
)

// MountFiles mounts the secrets and configs of a task on the host, as its start does. It returns the
// directory.
func MountFiles(ctx context.Context, c exec.Controller) (dir string, err error) {
	t := c.(*controller)
	return t.filesDir(t.ContainerID()), t.mountFiles(ctx, specs.User{})
}

// SetStartTimeout changes the time limit for the start of an additional process.
func (r *Runtime) SetStartTimeout(d time.Duration) { r.startTimeout = d }

// HasSignalled reports whether containerd has confirmed the stop signal of a task.
func HasSignalled(c exec.Controller) bool { return c.(*controller).signalledAt.Load() != nil }
