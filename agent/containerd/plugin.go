package containerd

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/containerd/containerd/v2/core/containers"
	"github.com/containerd/containerd/v2/pkg/oci"
	specs "github.com/opencontainers/runtime-spec/specs-go"
	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/containerspec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/lazy"
	"github.com/skep-project/skep/internal/secretenv"
	"github.com/skep-project/skep/internal/volumespec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// The plugin of a CSI driver listens on pluginSocket in pluginDir, which is also the name of a directory of its task.
const (
	pluginDir, pluginSocket = "/csi", "csi.sock"
	pluginEndpoint          = "unix://" + pluginDir + "/" + pluginSocket
)

// maxInsertedBytes limits the values that replace $(VARIABLE) in the arguments of a plugin. A task with more is rejected.
const maxInsertedBytes = 1 << 20

func isPlugin(c *modelv1.ContainerSpec) bool {
	return c.GetCsiNode() != "" || c.GetCsiController() != ""
}

// completePlugin gives the expanded template of a plugin what it has in Kubernetes. It returns an error if the task may not be one.
func completePlugin(s exec.Spec, tmpl *modelv1.TaskTemplate) error {
	c := tmpl.GetContainer()
	switch {
	case !isPlugin(c):
		return nil
	case s.HasTeam():
		return errors.New("the task of a team cannot run a CSI driver")
	case s.CSI == nil:
		return errors.New("this node cannot run CSI drivers")
	}
	if c.GetCsiNode() != "" {
		if err := volumespec.ValidateCSIDriver(c.GetCsiNode()); err != nil {
			return err
		}
		if len(tmpl.GetNetworks()) > 0 || containerspec.HasUserNamespace(tmpl) {
			return errors.New("a node plugin needs the network and the users of its host")
		}
		c.Hostname = orDefault(c.GetHostname(), s.NodeHostname) // some drivers make it their id of the node
	}
	c.Env = slices.Insert(c.Env, 0, "CSI_ENDPOINT="+pluginEndpoint)
	return expandVariables(c.GetEnv(), c.GetCommand(), c.GetArgs())
}

var variableReference = lazy.Regexp(`\$\$|\$\([^)]*\)`)

// expandVariables replaces $(NAME) by the value in env, and $$ by $. A name that env lacks stays.
func expandVariables(env []string, lists ...[]string) (err error) {
	variables, room := map[string]string{}, maxInsertedBytes
	for _, v := range mergeVariables(env) {
		name, _, _ := strings.Cut(v, "=")
		variables["$("+name+")"] = v
	}
	replace := func(reference string) string {
		_, value, known := strings.Cut(variables[reference], "=")
		switch room -= len(value); {
		case reference == "$$":
			return "$"
		case !known:
		case room < 0:
			err = fmt.Errorf("the variables in the arguments have more than %d bytes", maxInsertedBytes)
		case secretenv.Is(variables[reference]):
			err = fmt.Errorf("argument with %.100s: the process list would show its secret; let the driver read the variable or a file", reference)
		default:
			return value
		}
		return reference
	}
	for _, list := range lists {
		for i := range list {
			list[i] = variableReference().ReplaceAllStringFunc(list[i], replace)
		}
	}
	return err
}

// withHostFiles gives a node plugin the host's /dev, so that it sees the disks that are attached later. It must precede the
// mounts of the service.
func withHostFiles() oci.SpecOpts {
	mounts := []specs.Mount{sameOnHost("/dev", "rslave", "rw")}
	for _, m := range []specs.Mount{sameOnHost("/lib/modules", "rslave", "ro"), sameOnHost("/run/udev", "rslave", "rw")} {
		if exists(m.Source) {
			mounts = append(mounts, m)
		}
	}
	return oci.Compose(oci.WithoutMounts("/dev", "/dev/pts", "/dev/shm", "/dev/mqueue"), oci.WithMounts(mounts))
}

func sameOnHost(dir, propagation, access string) specs.Mount {
	return specs.Mount{Type: "bind", Source: dir, Destination: dir, Options: []string{"rbind", propagation, access}}
}

// withNodePluginRights gives a container all rights on its host, and shares dir with it. It must follow the other options.
func withNodePluginRights(dir string) oci.SpecOpts {
	shared := []specs.Mount{sameOnHost(dir, "rshared", "rw")}
	return oci.Compose(
		oci.WithAllCurrentCapabilities, oci.WithNewPrivileges, oci.WithAllDevicesAllowed, oci.WithApparmorProfile(""),
		oci.WithMaskedPaths(nil), oci.WithReadonlyPaths(nil), oci.WithWriteableSysfs,
		oci.WithHostNamespace(specs.PIDNamespace), oci.WithHostNamespace(specs.IPCNamespace),
		oci.WithMounts(shared), withRootPropagation(shared))
}

// socketDir returns the directory of the host in which a plugin listens.
func (c *controller) socketDir() string { return filepath.Join(c.taskDir(c.ContainerID()), pluginDir) }

// withPluginSocket gives a plugin a directory of its own in which each user can listen. Only root can enter the one above.
func (c *controller) withPluginSocket() oci.SpecOpts {
	return func(_ context.Context, _ oci.Client, _ *containers.Container, s *specs.Spec) error {
		if !isPlugin(c.spec.Template.GetContainer()) {
			return nil
		}
		dir := c.socketDir()
		s.Mounts = append(s.Mounts, specs.Mount{
			Type: "bind", Source: dir, Destination: pluginDir, Options: []string{"bind", "rprivate", "rw", "nosuid", "nodev", "noexec"},
		})
		return errors.Join(os.MkdirAll(dir, 0o700), os.Chmod(dir, 0o777))
	}
}

// DialPlugin connects to the socket of the CSI plugin that a task runs. It follows no link that the container has put there.
// It connects through a descriptor, so the length of the state directory does not count for the limit of a socket's path.
func (r *Runtime) DialPlugin(ctx context.Context, task id.ID) (net.Conn, error) {
	const refusal = "the plugin does not listen at " + pluginEndpoint
	f, err := os.OpenFile(filepath.Join(r.taskDir(task.String()), pluginDir, pluginSocket), unix.O_PATH|unix.O_NOFOLLOW, 0)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", refusal, errors.Unwrap(err))
	}
	defer f.Close()
	if info, err := f.Stat(); err != nil || info.Mode().Type() != fs.ModeSocket {
		return nil, errors.New(refusal + ": the file is no socket")
	}
	conn, err := (&net.Dialer{}).DialContext(ctx, "unix", fmt.Sprintf("/proc/self/fd/%d", f.Fd()))
	if err != nil {
		return nil, fmt.Errorf("%s: %w", refusal, errors.Unwrap(err))
	}
	return conn, nil
}
