package dockerapi

import (
	"encoding/json"
	"maps"
	"net/http"
	"net/netip"
	"slices"
	"strconv"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func (s *Server) getContainer(r *http.Request) (response, error) {
	v, svc, err := s.container(r.Context(), r.PathValue("id"))
	if err != nil {
		return response{}, err
	}
	return response{body: containerInspect(v, svc)}, nil
}

// containerInspect describes a container by the template of its task. What only its node knows is missing, such
// as the process id and the settings of the image.
func containerInspect(v *controlv1.TaskView, svc *controlv1.ServiceView) container.InspectResponse {
	t := dockerTask(v, svc)
	spec := t.Spec.ContainerSpec
	out := container.InspectResponse{
		ID: t.ID, Name: "/" + containerName(v), Created: t.CreatedAt.Format(time.RFC3339Nano), Image: spec.Image, Platform: "linux",
		State: inspectState(v.GetTask()), Mounts: mountPoints(spec.Mounts),
		HostConfig: &container.HostConfig{
			NetworkMode: networkMode(t), RestartPolicy: container.RestartPolicy{Name: container.RestartPolicyDisabled}, // the managers replace tasks
			CapAdd: spec.CapabilityAdd, CapDrop: spec.CapabilityDrop, ReadonlyRootfs: spec.ReadOnly, Init: spec.Init, PortBindings: network.PortMap{},
			Sysctls: spec.Sysctls, Mounts: spec.Mounts, GroupAdd: spec.Groups, OomScoreAdj: int(spec.OomScoreAdj), Resources: containerResources(t.Spec),
		},
		Config: &container.Config{
			Hostname: spec.Hostname, User: spec.User, Tty: spec.TTY, Env: spec.Env, Cmd: spec.Args, Entrypoint: spec.Command, Healthcheck: spec.Healthcheck,
			Image: spec.Image, WorkingDir: spec.Dir, Labels: containerLabels(v, spec), StopSignal: spec.StopSignal,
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

// containerStats sends what a container uses every second, or only once. Clients compute the use of processors
// from two samples, so a single answer contains both unless the client asks for one.
func (s *Server) containerStats(w http.ResponseWriter, r *http.Request) {
	v, _, err := s.container(r.Context(), r.PathValue("id"))
	if err != nil {
		writeError(w, err)
		return
	}
	stream, err := s.api.WatchStats(r.Context(), &controlv1.WatchStatsRequest{Refs: []string{idText(v.GetTask().GetId())}})
	if err != nil {
		writeError(w, err)
		return
	}
	once := r.URL.Query().Has("stream") && !isSet(r, "stream")
	wait := once && !isSet(r, "one-shot")
	enc, flusher := json.NewEncoder(w), http.NewResponseController(w)
	var before *controlv1.TaskUsage
	for sent := false; ; {
		now, err := nextUsage(stream.Recv)
		if err != nil {
			if !sent {
				writeError(w, err)
			}
			return
		}
		if wait && before == nil {
			before = now
			continue
		}
		if !sent {
			w.Header().Set("Content-Type", "application/json")
		}
		sent = true
		if enc.Encode(dockerStats(v, before, now)) != nil || flusher.Flush() != nil || once {
			return
		}
		before = now
	}
}

// nextUsage returns the next sample of a single task, or an error if there will be none.
func nextUsage(receive func() (*controlv1.WatchStatsResponse, error)) (*controlv1.TaskUsage, error) {
	for {
		m, err := receive()
		if err != nil {
			return nil, err
		}
		if len(m.GetTasks()) > 0 {
			return m.GetTasks()[0], nil
		}
		for node, reason := range m.GetTargets().GetFailures() {
			return nil, rpc.Errorf(errdefs.ErrUnavailable, "node %s does not answer: %s", rpc.OneLine(node, 100), rpc.OneLine(reason, 500))
		}
		if m.GetTargets() != nil && len(m.GetTargets().GetTasks()) == 0 {
			return nil, rpc.Errorf(errdefs.ErrNotFound, "the container has exited")
		}
	}
}

func dockerStats(v *controlv1.TaskView, before, now *controlv1.TaskUsage) container.StatsResponse {
	return container.StatsResponse{
		ID: idText(v.GetTask().GetId()), Name: "/" + containerName(v), OSType: "linux", Read: time.Now().UTC(),
		CPUStats: cpuStats(now), PreCPUStats: cpuStats(before),
		MemoryStats: container.MemoryStats{Usage: now.GetMemory(), Limit: now.GetMemoryLimit()},
		PidsStats:   container.PidsStats{Current: now.GetProcesses()},
		Networks:    map[string]container.NetworkStats{"eth0": {RxBytes: now.GetReceived(), TxBytes: now.GetSent()}},
		BlkioStats:  container.BlkioStats{IoServiceBytesRecursive: []container.BlkioStatEntry{{Op: "read", Value: now.GetRead()}, {Op: "write", Value: now.GetWritten()}}},
	}
}

// cpuStats returns the use of processors. Clients divide it by the time of all processors, and multiply by their
// number. The time of one processor gives the same result.
func cpuStats(u *controlv1.TaskUsage) container.CPUStats {
	return container.CPUStats{CPUUsage: container.CPUUsage{TotalUsage: u.GetCpu()}, SystemUsage: uint64(max(0, u.GetAt())), OnlineCPUs: 1}
}
