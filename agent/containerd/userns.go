package containerd

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/containerd/containerd/v2/client"
	"github.com/containerd/containerd/v2/core/containers"
	"github.com/containerd/containerd/v2/core/snapshots"
	"github.com/containerd/containerd/v2/pkg/oci"
	imagespec "github.com/opencontainers/image-spec/specs-go/v1"
	specs "github.com/opencontainers/runtime-spec/specs-go"

	"github.com/skep-project/skep/agent/containerd/containerinit"
	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/agent/userns"
	"github.com/skep-project/skep/internal/containerspec"
	"github.com/skep-project/skep/internal/filespec"
	"github.com/skep-project/skep/internal/idmap"
	"github.com/skep-project/skep/internal/shell"
	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// With "--userns private", a container joins a user namespace that the agent creates together with its network namespace. Its image,
// volumes and bind mounts are id-mapped, so their files have the same owners on the disk as without that namespace.
//
// The container's root owns each file of root in an id-mapped mount, and with SYS_ADMIN it can make a read-only mount writable.
// So only the mounts of the service and the task's own files are mapped. Other files of the host, such as the node's ctl and
// the libraries of a device, have the overflow id.

const useHostUsers = `use "--userns host"`

// usernsPath returns the file that refers to the user namespace of a container.
func (r *Runtime) usernsPath(container string) string {
	return filepath.Join(r.cfg.RunDir, "userns", container)
}

// procDir returns where the /proc of a guard is mounted while runc creates the container. unmountSubpaths unmounts it.
func (r *Runtime) procDir(container string) string {
	return filepath.Join(r.subpathsDir(container), "proc")
}

// allocateIDs returns the ids of a new container, which include named; nil if it has the users of the host.
func (c *controller) allocateIDs(ctx context.Context, tmpl *modelv1.TaskTemplate, named []uint32) (idmap.Map, error) {
	if !containerspec.HasUserNamespace(tmpl) {
		return nil, nil
	}
	if len(tmpl.GetNetworks()) == 0 {
		return nil, errors.New("a container with a user namespace cannot use the network of the host; " + useHostUsers)
	}
	if fault, err := c.usernsFault(ctx); err != nil {
		return nil, err
	} else if fault != "" { // the managers place no such task here, unless the fault is new
		return nil, errors.New("this node cannot run containers with user namespaces: " + fault)
	}
	return c.ranges.Allocate(c.spec.Task, named)
}

// namedIDs returns the users and groups that the settings of a container name by number.
func namedIDs(tmpl *modelv1.TaskTemplate, img imagespec.ImageConfig) (ids []uint32) {
	t := tmpl.GetContainer()
	for _, name := range append(strings.Split(orDefault(t.GetUser(), img.User), ":"), t.GetGroups()...) {
		if n, err := strconv.ParseUint(name, 10, 31); err == nil {
			ids = append(ids, uint32(n))
		}
	}
	for _, f := range filespec.References(tmpl) {
		ids = append(ids, f.GetUid(), f.GetGid())
	}
	if i := tmpl.GetIdentity(); i != nil {
		ids = append(ids, i.GetUid(), i.GetGid())
	}
	return ids
}

// namespaceCreator returns the function that creates the namespaces of a container with a user namespace.
// For any other container it returns nil.
func (c *controller) namespaceCreator() (exec.NamespaceCreator, error) {
	if !containerspec.HasUserNamespace(c.spec.Template) {
		return nil, nil
	}
	ids := c.ranges.Of(c.spec.Task)
	if ids == nil {
		return nil, taskstate.Reject(errors.New("the file with the user ids of the container is lost"))
	}
	return func(netns string) error { return userns.Create(ids, c.usernsPath(c.ContainerID()), netns) }, nil
}

func ociMappings(ids idmap.Map) (out []specs.LinuxIDMapping) {
	for _, e := range ids {
		out = append(out, specs.LinuxIDMapping{ContainerID: e.Container, HostID: e.Host, Size: e.Size})
	}
	return out
}

// mappedSnapshot returns the options with which the snapshotter maps the owners of the image.
func mappedSnapshot(ids idmap.Map) []snapshots.Opt {
	if ids == nil {
		return nil
	}
	return []snapshots.Opt{client.WithUserNSRemapperLabels(ociMappings(ids), ociMappings(ids))}
}

// A binding identifies a bind mount. The source alone does not, because a service can also mount the node's ctl itself.
type binding struct{ source, target string }

// ownMounts returns the mounts whose owners are mapped: those of the service, and the task's own image volumes, files and
// directory for a plugin's socket.
func (c *controller) ownMounts(tmpl *modelv1.TaskTemplate, imageVolumes, files []specs.Mount) map[binding]bool {
	own := map[binding]bool{{c.socketDir(), pluginDir}: true}
	for _, m := range tmpl.GetContainer().GetMounts() {
		own[binding{m.GetSource(), path.Clean(m.GetTarget())}] = true
	}
	for _, m := range slices.Concat(imageVolumes, files) {
		own[binding{m.Source, m.Destination}] = true
	}
	return own
}

// withUserNamespace makes the container join its user namespace. It must follow the options for the user and all mounts.
func (c *controller) withUserNamespace(ids idmap.Map, volumes []attachedVolume, own map[binding]bool) oci.SpecOpts {
	return func(_ context.Context, _ oci.Client, _ *containers.Container, s *specs.Spec) error {
		if ids == nil {
			return nil
		}
		s.Linux.Namespaces = append(s.Linux.Namespaces, specs.LinuxNamespace{Type: specs.UserNamespace, Path: c.usernsPath(c.ContainerID())})
		s.Linux.UIDMappings, s.Linux.GIDMappings = ociMappings(ids), ociMappings(ids)
		limitPingGroups(s.Linux.Sysctl, ids)
		for i := range s.Mounts {
			var err error
			switch m := &s.Mounts[i]; {
			case m.Type == "proc" && c.spec.Exclusive:
				*m = specs.Mount{Type: "bind", Source: c.procDir(c.ContainerID()), Destination: m.Destination, Options: []string{"bind", "rprivate", "nosuid", "nodev", "noexec"}}
			case m.Type != "bind":
			case own[binding{m.Source, m.Destination}]:
				err = c.mapMount(m, volumes)
			case slices.Contains([]string{containerinit.Path, containerinit.LauncherPath, ctlPath}, m.Destination):
				err = checkExecutableByAll(m.Source)
			}
			if err != nil {
				return fmt.Errorf("mount at %s: %w", s.Mounts[i].Destination, err)
			}
		}
		return checkUser(ids, s.Process.User)
	}
}

// checkExecutableByAll returns an error if a container that does not own a program cannot run it.
func checkExecutableByAll(program string) error {
	info, err := os.Stat(program)
	if err == nil && info.Mode()&0o001 == 0 {
		return fmt.Errorf("a container with a user namespace needs a ctl on the node that every user may run; on the node, run: chmod o+x %s", shell.Quote(program))
	}
	return err
}

// limitPingGroups ends the range of the groups that may ping at one that the container has. The kernel refuses an id that it lacks.
func limitPingGroups(sysctls map[string]string, ids idmap.Map) {
	var from, to uint32
	if _, err := fmt.Sscan(sysctls[pingGroups], &from, &to); err != nil {
		return
	}
	for _, e := range ids { // in ascending order
		if e.Container <= to {
			sysctls[pingGroups] = fmt.Sprint(from, min(to, e.Container+e.Size-1))
		}
	}
}

// checkUser returns an error if a container lacks the user or a group of a process.
func checkUser(ids idmap.Map, user specs.User) error {
	for _, x := range append([]uint32{user.UID, user.GID}, user.AdditionalGids...) {
		if _, has := ids.ToHost(x); !has {
			return fmt.Errorf("user or group %d is above %d: with a user namespace, the service must name this number in --user or --group", x, userns.LowIDs-1)
		}
	}
	return nil
}

// mapMount makes the container see the owners that the files of a mount have on the disk. If the file system cannot map them,
// the files of a read-only mount have the overflow id, 65534. A writable one is refused, because the next task has other ids.
func (c *controller) mapMount(m *specs.Mount, volumes []attachedVolume) error {
	source, namespace := m.Source, c.usernsPath(c.ContainerID())
	i := slices.IndexFunc(volumes, func(v attachedVolume) bool { return v.source == m.Source })
	if i >= 0 {
		source = volumes[i].dir // a subpath is not mounted yet
	}
	recursive := slices.Contains(m.Options, "rbind")
	option, err := "ridmap", userns.CheckMapping(source, namespace, recursive)
	if errors.Is(err, userns.ErrNoMapping) {
		if i >= 0 && volumes[i].isSnapshot {
			return errors.New("its file system cannot map owners, so the snapshot would lose them; " + useHostUsers)
		}
		if !slices.Contains(m.Options, "rro") && (recursive || !slices.Contains(m.Options, "ro")) { // "ro" leaves the mounts below writable
			return errors.New("its file system, or one below it, cannot map owners; mount it read-only, or " + useHostUsers)
		}
		if option, err = "idmap", userns.CheckMapping(source, namespace, false); errors.Is(err, userns.ErrNoMapping) {
			return nil
		}
	}
	m.Options = append(m.Options, option)
	return err
}

// mountProc mounts the /proc of a guard for a container that has a user namespace and is about to start.
func (c *controller) mountProc(ctx context.Context) error {
	if !c.spec.Exclusive || !containerspec.HasUserNamespace(c.spec.Template) {
		return nil
	}
	return userns.MountProc(ctx, c.cfg.Guards.Namespace(c.spec.Task), c.procDir(c.ContainerID()))
}
