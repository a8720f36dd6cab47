package dockerapi

import (
	"bytes"
	"cmp"
	"context"
	"maps"
	"net/http"
	"net/netip"
	"slices"
	"strconv"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
	rpcv1 "github.com/skep-project/skep/proto/skep/rpc/v1"
)

// An inspectedContainer is a container with the fields of its task. Both have one id, and "docker inspect" asks for a container first.
type inspectedContainer struct {
	container.InspectResponse
	*taskFields
	NetworkSettings networkSettings
}

// networkSettings has the fields for Docker's default bridge, which a container has up to version 1.51 of the API. They are empty, as for
// a task of Docker.
type networkSettings struct {
	*container.NetworkSettings
	EndpointID, Gateway, IPAddress, IPv6Gateway, GlobalIPv6Address, MacAddress string
	IPPrefixLen, GlobalIPv6PrefixLen                                           int
}

// taskFields are the fields of [swarm.Task] that clients cannot take for those of a container: not its labels and volumes.
type taskFields struct {
	TaskID string `json:"ID"`
	swarm.Meta
	Spec                swarm.TaskSpec
	ServiceID           string
	Slot                int `json:",omitempty"`
	NodeID              string
	Status              swarm.TaskStatus
	DesiredState        swarm.TaskState
	NetworksAttachments []swarm.NetworkAttachment `json:",omitempty"`
	JobIteration        *swarm.Version            `json:",omitempty"`
}

func fieldsOfTask(t swarm.Task) *taskFields {
	return &taskFields{
		TaskID: t.ID, Meta: t.Meta, Spec: t.Spec, ServiceID: t.ServiceID, Slot: t.Slot, NodeID: t.NodeID, Status: t.Status,
		DesiredState: t.DesiredState, NetworksAttachments: t.NetworksAttachments, JobIteration: t.JobIteration,
	}
}

func (s *Server) getContainer(r *http.Request) (response, error) {
	src := s.source()
	c, err := findContainer(r.Context(), src, r.PathValue("id"))
	if err != nil {
		return response{}, err
	}
	template, err := src.template(r.Context(), c)
	if err != nil {
		return response{}, err
	}
	var out inspectedContainer
	if !s.onWorker() { // as in Docker, only managers know tasks
		out.taskFields = fieldsOfTask(dockerTask(c.TaskView, c.service))
	}
	if template != nil {
		c = c.withTemplate(template)
	}
	out.InspectResponse = containerInspect(c.TaskView, c.service)
	out.NetworkSettings.NetworkSettings = out.InspectResponse.NetworkSettings
	if p := s.firstProcess(r.Context(), c); p != nil {
		// The kernel counts from its start, so the fraction differs between two requests.
		out.State.Pid, out.State.StartedAt = int(p.GetPid()), timeOf(p.GetStartedAt()).Truncate(time.Second).Format(time.RFC3339Nano)
	}
	return response{body: out}, nil
}

// processWait limits how long a description of a container waits for its node. After it, the description has no process id.
const processWait = time.Second

// firstProcess returns the process with which a running container has started, or nil. The server's own node
// shows it to every role. For other nodes, the role must permit the list of processes.
func (s *Server) firstProcess(ctx context.Context, c taskContainer) *controlv1.ProcessInfo {
	if runs(c.TaskView) == 0 || c.GetUnknownSince() != 0 {
		return nil
	}
	ctx, stop := context.WithTimeout(ctx, processWait)
	defer stop()
	var all []*controlv1.ProcessInfo
	if own, _ := s.inventory(); own != nil && bytes.Equal(s.own.Info().GetNode(), c.GetTask().GetNode()) {
		all, _ = own.ProcessIDs(ctx, c.GetTask().GetId()) // fails if the container has just ended
	} else if s.permits(rpcv1.Need_NEED_EXEC) {
		all, _ = managerSource{s}.processes(ctx, c) // also fails if the node does not answer
	}
	if len(all) == 0 {
		return nil
	}
	inside := func(p *controlv1.ProcessInfo) int { // a child can have the same time
		return slices.IndexFunc(all, func(q *controlv1.ProcessInfo) bool { return q.GetPid() == p.GetParent() })
	}
	return slices.MinFunc(all, func(p, q *controlv1.ProcessInfo) int {
		if older := cmp.Compare(p.GetStartedAt(), q.GetStartedAt()); older != 0 {
			return older
		}
		return cmp.Compare(inside(p), inside(q))
	})
}

// securityOptions returns the options of security that the service has set, not those that follow from its defaults.
func securityOptions(t *modelv1.TaskTemplate) []string {
	if t.GetContainer().GetNoNewPrivileges() {
		return []string{"no-new-privileges"}
	}
	return nil
}

// containerInspect describes a container by the template of its task. The settings of the image are missing.
func containerInspect(v *controlv1.TaskView, svc *controlv1.ServiceView) container.InspectResponse {
	t := dockerTask(v, svc)
	spec := t.Spec.ContainerSpec
	out := container.InspectResponse{
		ID: t.ID, Name: "/" + containerName(v), Created: t.CreatedAt.Format(time.RFC3339Nano), Image: familiarImage(v.GetImage()), Platform: "linux",
		State: inspectState(v.GetTask()), Mounts: mountPoints(spec.Mounts),
		HostConfig: &container.HostConfig{
			NetworkMode: networkMode(t), RestartPolicy: container.RestartPolicy{Name: container.RestartPolicyDisabled}, // the managers replace tasks
			CapAdd: spec.CapabilityAdd, CapDrop: spec.CapabilityDrop, ReadonlyRootfs: spec.ReadOnly, Init: spec.Init, PortBindings: network.PortMap{},
			Sysctls: spec.Sysctls, Mounts: spec.Mounts, GroupAdd: spec.Groups, OomScoreAdj: int(spec.OomScoreAdj), Resources: containerResources(t.Spec),
			SecurityOpt: securityOptions(templateOf(v.GetTask(), svc)),
		},
		Config: &container.Config{
			Hostname: spec.Hostname, User: spec.User, Tty: spec.TTY, Env: spec.Env, Cmd: spec.Args, Entrypoint: spec.Command, Healthcheck: spec.Healthcheck,
			Image: spec.Image, WorkingDir: spec.Dir, Labels: containerLabels(v, spec.Labels), StopSignal: spec.StopSignal,
		},
		NetworkSettings: &container.NetworkSettings{Ports: network.PortMap{}, Networks: endpointsOf(t)},
	}
	out.State.Health = inspectHealth(healthOf(v.GetTask(), svc))
	if command := slices.Concat(spec.Command, spec.Args); len(command) > 0 {
		out.Path, out.Args = command[0], command[1:]
	}
	for _, p := range templateOf(v.GetTask(), svc).GetHostPorts() {
		published := portToDocker(p, swarm.PortConfigPublishModeHost)
		if port, ok := network.PortFrom(uint16(published.TargetPort), published.Protocol); ok { //nolint:gosec // a port
			binding := network.PortBinding{HostIP: netip.IPv4Unspecified(), HostPort: strconv.FormatUint(uint64(published.PublishedPort), 10)}
			out.NetworkSettings.Ports[port] = append(out.NetworkSettings.Ports[port], binding)
		}
	}
	maps.Copy(out.HostConfig.PortBindings, out.NetworkSettings.Ports)
	return out
}

// containerResources returns the limits of a container. MemorySwap is the limit of memory and swap space together.
func containerResources(t swarm.TaskSpec) container.Resources {
	out := container.Resources{Ulimits: t.ContainerSpec.Ulimits}
	r := valueOr(t.Resources, swarm.ResourceRequirements{})
	limits := valueOr(r.Limits, swarm.Limit{})
	out.Memory, out.NanoCPUs, out.MemorySwappiness = limits.MemoryBytes, limits.NanoCPUs, r.MemorySwappiness
	if limits.Pids > 0 {
		out.PidsLimit = &limits.Pids
	}
	if swap := valueOr(r.SwapBytes, 0); swap < 0 {
		out.MemorySwap = swap
	} else {
		out.MemorySwap = limits.MemoryBytes + swap
	}
	return out
}

// inspectState returns the state of a container. The managers do not keep the time at which it started, so a
// container that has exited shows when its task was created.
func inspectState(t *modelv1.Task) *container.State {
	status := t.GetStatus()
	state, _ := containerState(status, time.Now())
	out := &container.State{
		Status: state, Running: state == container.StateRunning, ExitCode: int(status.GetExitCode()), Error: status.GetError(),
		StartedAt: timeOf(status.GetAt()).Format(time.RFC3339Nano), FinishedAt: time.Time{}.Format(time.RFC3339Nano),
	}
	if !out.Running {
		out.StartedAt, out.FinishedAt = timeOf(t.GetCreatedAt()).Format(time.RFC3339Nano), out.StartedAt
	}
	return out
}
