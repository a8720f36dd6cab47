package containerd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"syscall"

	"github.com/containerd/containerd/v2/client"
	"github.com/containerd/containerd/v2/core/containers"
	"github.com/containerd/containerd/v2/pkg/oci"
	specs "github.com/opencontainers/runtime-spec/specs-go"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/identityspec"
	"github.com/skep-project/skep/internal/secretenv"
	"github.com/skep-project/skep/internal/taskstate"
	workloadv1 "github.com/skep-project/skep/proto/skep/workload/v1"
)

// errNoIdentities rejects a task with an identity if there is no Config.Identities.
var errNoIdentities = taskstate.Reject(errors.New("this node cannot give certificates to services"))

// socketVariable is where SPIFFE's libraries look for the Workload API.
const socketVariable = "SPIFFE_ENDPOINT_SOCKET="

// withIdentity mounts the files of the identity, and ctl for a login. It must follow the mounts of the service, which could hide them.
func (c *controller) withIdentity() oci.SpecOpts {
	return func(_ context.Context, _ oci.Client, _ *containers.Container, s *specs.Spec) error {
		if c.spec.Template.GetIdentity() == nil {
			return nil
		}
		s.Mounts = append(s.Mounts, specs.Mount{
			Type: "bind", Source: c.cfg.Identities.Files(c.spec.Task), Destination: identityspec.Dir, Options: []string{"bind", "rprivate", "ro", "nosuid", "nodev", "noexec"},
		})
		if !slices.ContainsFunc(s.Process.Env, func(v string) bool { return strings.HasPrefix(v, socketVariable) }) {
			s.Process.Env = append(s.Process.Env, socketVariable+"unix://"+identityspec.Dir+"/"+identityspec.Socket)
		}
		if c.spec.Template.GetIdentity().GetLogin() {
			return addCtl(s)
		}
		return nil
	}
}

// ctlPath is the path of the node's ctl in a task with the identity option login.
const ctlPath = identityspec.CtlDir + "/ctl"

// addCtl mounts this program as ctl, and tells it where the files for its login are. Its directory comes first in PATH, because an
// older ctl in the image does not read these files.
func addCtl(s *specs.Spec) error {
	program, err := ownProgram(ctlPath)
	if err != nil {
		return err
	}
	s.Mounts = append(s.Mounts, program)
	env := append(s.Process.Env, identityspec.LoginVariable+"="+identityspec.Dir+"/"+identityspec.LoginDir)
	if search := searchPath(env); !secretenv.Is("PATH=" + search) { // the launcher sets a secret variable
		env = append(env, "PATH="+strings.TrimSuffix(identityspec.CtlDir+":"+search, ":"))
	}
	s.Process.Env = mergeVariables(env)
	return nil
}

// attachIdentity waits for the first certificate of a container.
func (c *controller) attachIdentity(ctx context.Context, s *specs.Spec) error {
	settings, ids := c.spec.Template.GetIdentity(), c.ranges.Of(c.spec.Task)
	if settings == nil {
		return nil
	}
	uid, gid := identityspec.KeyOwner(settings, s.Process.User.UID, s.Process.User.GID)
	owners := &workloadv1.Owners{RootUid: ids.Root(), RootGid: ids.Root()}
	owners.KeyUid, _ = ids.ToHost(uid) // namedIDs has both
	owners.KeyGid, _ = ids.ToHost(gid)
	return c.cfg.Identities.Attach(ctx, c.spec.Task, settings, owners)
}

func (r *Runtime) detachIdentity(task id.ID) error {
	if r.cfg.Identities == nil {
		return nil
	}
	return r.cfg.Identities.Detach(task)
}

// Signal sends a signal to the container's process.
func (c *controller) Signal(ctx context.Context, sig syscall.Signal) error {
	ctx, what := c.withNamespace(ctx), fmt.Sprintf("signal %v to container %s", sig, c.ContainerID())
	found, _, err := c.load(ctx)
	if err != nil {
		return err
	}
	task, err := found.Task(ctx, nil)
	if err != nil {
		return c.wrapError(what, err)
	}
	switch status, err := c.status(ctx, task); {
	case err != nil:
		return c.wrapError(what, err)
	case status.Status != client.Running: // the process of a created container is still that of runc
		return fmt.Errorf("%s: it does not run: %w", what, exec.ErrGone)
	}
	return c.wrapError(what, task.Kill(ctx, sig))
}
