package dockerapi

import (
	"cmp"
	"context"
	"maps"
	"net/http"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	units "github.com/docker/go-units"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-project/skep/cli/dockerapi/filter"
	"github.com/skep-project/skep/internal/containerip"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/taskstate"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// hasContainer reports whether a task has a container, or had one that has exited.
func hasContainer(t *modelv1.Task) bool { return taskstate.HasContainer(t.GetStatus()) }

// containerName returns "service.slot.task", as in Docker Swarm.
func containerName(v *controlv1.TaskView) string {
	return taskName(v) + "." + idText(v.GetTask().GetId())
}

// listContainers returns the containers of all nodes or of one, the newest first.
func (s *Server) listContainers(r *http.Request) (response, error) {
	f, err := readFilters(r, "id", "name", "label", "status", "exited", "ancestor", "network", "volume", "is-task", "health")
	if err != nil {
		return response{}, err
	}
	names, err := f.names()
	if err != nil {
		return response{}, err
	}
	limit, err := strconv.Atoi(cmp.Or(r.URL.Query().Get("limit"), "0")) // some clients send -1 for none
	if err != nil {
		return response{}, rpc.Errorf(errdefs.ErrInvalidArgument, "limit %q: want a number", rpc.OneLine(r.URL.Query().Get("limit"), 40))
	}
	all, err := s.source().containers(r.Context())
	if err != nil {
		return response{}, err
	}
	ended := isSet(r, "all") || limit > 0 || len(f["status"])+len(f["exited"]) > 0
	out := []container.Summary{}
	for _, v := range all {
		if !ended && taskstate.Terminal(v.GetTask().GetStatus().GetState()) {
			continue
		}
		if c := containerSummary(v.TaskView, v.service); f.matchContainer(c, names, v.TaskView) && f.matchImage(familiarImage(v.GetImage())) {
			out = append(out, c)
		}
	}
	slices.SortStableFunc(out, func(a, b container.Summary) int { return cmp.Compare(b.Created, a.Created) })
	if limit > 0 {
		out = out[:min(limit, len(out))]
	}
	return response{body: out}, nil
}

func (f filters) matchContainer(c container.Summary, names filter.Names, v *controlv1.TaskView) bool {
	networks := slices.Collect(maps.Keys(c.NetworkSettings.Networks))
	for _, n := range c.NetworkSettings.Networks {
		networks = append(networks, n.NetworkID)
	}
	var volumes []string
	for _, m := range c.Mounts {
		volumes = append(volumes, m.Name, nameWithNode(v.GetNodeName(), v.GetTask().GetNode(), m.Name), m.Destination)
	}
	return f.hasPrefix("id", c.ID) && (names.Match(c.Names[0]) || names.Match(strings.TrimPrefix(c.Names[0], "/"))) && f.hasLabels("label", c.Labels) && f.has("status", string(c.State)) &&
		(len(f["exited"]) == 0 || c.State == container.StateExited && f.has("exited", strconv.Itoa(int(v.GetTask().GetStatus().GetExitCode())))) &&
		f.hasAny("network", networks) && f.hasAny("volume", volumes) && f.has("is-task", "true") && f.has("health", string(c.Health.Status))
}

// hasAny reports whether a key has no values, or one of them is in have.
func (f filters) hasAny(key string, have []string) bool {
	return len(f[key]) == 0 || slices.ContainsFunc(f[key], func(want string) bool { return slices.Contains(have, want) })
}

// names returns the values of the filter "name".
func (f filters) names() (filter.Names, error) {
	names, err := filter.NewNames(f["name"])
	if err != nil {
		return nil, rpc.Errorf(errdefs.ErrInvalidArgument, "invalid filter 'name': %s", rpc.OneLine(err.Error(), 100))
	}
	return names, nil
}

// matchImage reports whether the key ancestor has no values, or one of them names the image, also without its
// tag or digest.
func (f filters) matchImage(image string) bool {
	return len(f["ancestor"]) == 0 || slices.ContainsFunc(f["ancestor"], func(want string) bool {
		rest, same := strings.CutPrefix(image, familiarImage(want))
		return same && (rest == "" || rest[0] == ':' || rest[0] == '@')
	})
}

// findContainer returns a container. Clients name it by its id, the beginning of its id or its name. "service.slot"
// names the newest container of the slot, a running one first.
func findContainer(ctx context.Context, src source, ref string) (taskContainer, error) {
	name := strings.TrimPrefix(ref, "/")
	prefix, service := name, ""
	if before, _, named := strings.Cut(name, "."); named {
		prefix, service = "", before
	}
	missing := rpc.Errorf(errdefs.ErrNotFound, "No such container: %s", rpc.OneLine(ref, 100))
	if prefix == "" && service == "" {
		return taskContainer{}, missing
	}
	found, err := src.candidates(ctx, prefix, service)
	if err != nil {
		return taskContainer{}, err
	}
	if service != "" {
		found = slices.DeleteFunc(found, func(c taskContainer) bool { return taskName(c.TaskView) != name && containerName(c.TaskView) != name })
	} else if len(found) > 1 {
		return taskContainer{}, rpc.Errorf(errdefs.ErrInvalidArgument, "container %s is ambiguous (%d matches found)", rpc.OneLine(ref, 60), len(found))
	}
	if len(found) == 0 {
		return taskContainer{}, missing
	}
	return slices.MaxFunc(found, func(a, b taskContainer) int {
		return cmp.Or(cmp.Compare(runs(a.TaskView), runs(b.TaskView)), cmp.Compare(a.GetTask().GetCreatedIndex(), b.GetTask().GetCreatedIndex()))
	}), nil
}

// containerToEnter returns a container in which a client wants to run a program or copy files. Only the managers permit
// that, because they record it in the audit trail.
func (s *Server) containerToEnter(ctx context.Context, ref string) (*controlv1.TaskView, error) {
	if s.onWorker() {
		return nil, rpc.Refuse(rpc.Errorf(errdefs.ErrNotImplemented, "this node is a worker: its socket serves no exec and no cp"),
			"use the socket of a manager, or ctl exec and ctl cp")
	}
	c, err := findContainer(ctx, managerSource{s}, ref)
	return c.TaskView, err
}

// runs returns 1 for a task that has not ended, and 0 for any other.
func runs(v *controlv1.TaskView) int {
	if taskstate.Terminal(v.GetTask().GetStatus().GetState()) {
		return 0
	}
	return 1
}

// refuseContainer refuses to change a container. Clients that wait for the end of a container expect to hear
// that it does not exist. Terraform removes the containers of a removed service, which the nodes do anyway.
func (s *Server) refuseContainer(r *http.Request) (response, error) {
	v, err := findContainer(r.Context(), s.source(), r.PathValue("id"))
	if err != nil {
		return response{}, err
	}
	if v.service.GetService().GetRemoving() {
		return response{}, rpc.Errorf(errdefs.ErrNotFound, "No such container: %s", rpc.OneLine(r.PathValue("id"), 100))
	}
	hint := "docker service update " + v.GetServiceName() + " changes all its containers"
	switch action := r.PathValue("action"); {
	case action == "kill" && r.URL.Query().Get("signal") != "":
		hint = "docker exec " + taskName(v.TaskView) + " kill -s SIGNAL 1"
	case action == "kill", action == "restart":
		hint = "docker service update --force " + v.GetServiceName()
	case action == "stop", r.Method == http.MethodDelete:
		hint = "docker service scale " + v.GetServiceName() + "=0, or docker service rm " + v.GetServiceName()
	}
	return response{}, rpc.Refuse(rpc.Errorf(errdefs.ErrNotImplemented, "%v", refuseRoute(r)), hint)
}

func containerSummary(v *controlv1.TaskView, svc *controlv1.ServiceView) container.Summary {
	t := dockerTask(v, svc)
	spec := t.Spec.ContainerSpec
	out := container.Summary{
		ID: t.ID, Names: []string{"/" + containerName(v)}, Image: spec.Image, Command: strings.Join(slices.Concat(spec.Command, spec.Args), " "),
		Created: t.CreatedAt.Unix(), Ports: []container.PortSummary{}, Labels: containerLabels(v, spec.Labels),
		NetworkSettings: &container.NetworkSettingsSummary{Networks: endpointsOf(t)}, Mounts: mountPoints(spec.Mounts),
	}
	out.State, out.Status = containerState(v.GetTask().GetStatus(), time.Now())
	out.Health = &container.HealthSummary{Status: healthOf(v.GetTask(), svc)}
	out.Status += healthNotes[out.Health.Status]
	if taskstate.IsWithdrawn(v.GetTask().GetStatus()) {
		out.Status += " (unhealthy)"
	}
	out.HostConfig.NetworkMode = string(networkMode(t))
	for _, p := range templateOf(v.GetTask(), svc).GetHostPorts() {
		port := portToDocker(p, swarm.PortConfigPublishModeHost)
		out.Ports = append(out.Ports, container.PortSummary{
			IP: netip.IPv4Unspecified(), PrivatePort: uint16(port.TargetPort), PublicPort: uint16(port.PublishedPort), Type: string(port.Protocol), //nolint:gosec // ports
		})
	}
	return out
}

// swarmLabel begins the names of the labels that Docker Swarm gives to containers.
const swarmLabel = "com.docker.swarm."

// containerLabels returns the labels of a container and those by which scripts find the containers of a service. As in
// Docker, a service cannot replace these: programs take permissions from them.
func containerLabels(v *controlv1.TaskView, own map[string]string) map[string]string {
	t, labels := v.GetTask(), orEmpty(maps.Clone(own))
	maps.Copy(labels, map[string]string{
		swarmLabel + "task": "", swarmLabel + "task.id": idText(t.GetId()), swarmLabel + "task.name": containerName(v), swarmLabel + "node.id": idText(t.GetNode()),
		swarmLabel + "service.id": idText(t.GetService()), swarmLabel + "service.name": v.GetServiceName(),
	})
	return labels
}

// containerState returns the state of a container and the text that lists show for it.
func containerState(status *modelv1.TaskStatus, now time.Time) (container.ContainerState, string) {
	since := units.HumanDuration(now.Sub(timeOf(status.GetAt())))
	if state := status.GetState(); state == taskstate.Starting || state == taskstate.Running {
		return container.StateRunning, "Up " + since
	}
	return container.StateExited, "Exited (" + strconv.Itoa(int(status.GetExitCode())) + ") " + since + " ago"
}

// endpointsOf returns the networks of a container by name.
func endpointsOf(t swarm.Task) map[string]*network.EndpointSettings {
	if len(t.NetworksAttachments) == 0 {
		return map[string]*network.EndpointSettings{hostNetwork: {NetworkID: hostNetwork}}
	}
	out := map[string]*network.EndpointSettings{}
	for _, a := range t.NetworksAttachments {
		endpoint := &network.EndpointSettings{NetworkID: a.Network.ID}
		for _, address := range a.Addresses {
			endpoint.IPAddress, endpoint.IPPrefixLen = address.Addr(), max(0, address.Bits())
			if a.Network.Spec.IPv6Enabled {
				ipv6 := containerip.ToIPv6Prefix(address)
				endpoint.GlobalIPv6Address, endpoint.GlobalIPv6PrefixLen = ipv6.Addr(), ipv6.Bits()
			}
		}
		out[cmp.Or(a.Network.Spec.Name, a.Network.ID)] = endpoint
	}
	return out
}

// networkMode returns the id of a container's first network.
func networkMode(t swarm.Task) container.NetworkMode {
	if len(t.NetworksAttachments) == 0 {
		return hostNetwork
	}
	return container.NetworkMode(t.NetworksAttachments[0].Network.ID)
}

func mountPoints(mounts []mount.Mount) []container.MountPoint {
	out := []container.MountPoint{}
	for _, m := range mounts {
		p := container.MountPoint{Type: m.Type, Source: m.Source, Destination: m.Target, RW: !m.ReadOnly}
		if m.Type == mount.TypeVolume {
			p.Name, p.Source, p.Driver = m.Source, "", "local"
		}
		if m.Type == mount.TypeCluster {
			p.Name, p.Source = m.Source, ""
		}
		if m.BindOptions != nil {
			p.Propagation = m.BindOptions.Propagation
		}
		out = append(out, p)
	}
	return out
}
