// Package inventory shows the containers of this node to programs at a socket of the daemon: their tasks, networks, volumes,
// output, usage and events, in the types of the control API. It also asks registries for the digests of images. It needs no
// manager, and changes nothing.
//
// Package agent knows the containers, and package cli/dockerapi translates the answers.
//
// Invariant: a role sees no more here than the managers would show it. Each method has the policy of a method of the control API.
package inventory

import (
	"bytes"
	"cmp"
	"context"
	"slices"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/agent/worker"
	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/placeholder"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/taskstate"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
	rpcv1 "github.com/skep-project/skep/proto/skep/rpc/v1"
)

// An Agent knows the containers of this node. It checks no permissions.
type Agent interface {
	Containers() ([]worker.Container, []*dispatchv1.Network, error)
	WatchEvents(ctx context.Context, send func([]worker.Event) error) error
	WatchUsage(ctx context.Context, req *controlv1.NodeStatsRequest, send func(*controlv1.NodeStatsResponse) error) error
	Processes(ctx context.Context, req *controlv1.ListProcessesRequest) (*controlv1.ListProcessesResponse, error)
	ListVolumes(ctx context.Context, req *dispatchv1.ListVolumesRequest) (*dispatchv1.ListVolumesResponse, error)
	// ResolveImage and ImagePlatforms ask a registry with the settings of this node. auth may be nil.
	ResolveImage(ctx context.Context, image string, auth *modelv1.RegistryAuth) (string, error)
	ImagePlatforms(ctx context.Context, image string, auth *modelv1.RegistryAuth) ([]string, error)
	// ReadLogs sends [localv1.ReadLogsResponse] messages.
	ReadLogs(ctx context.Context, req *localv1.ReadLogsRequest, send func(proto.Message) error) error
}

// An Inventory answers the callers of one socket.
type Inventory struct {
	Agent Agent
	// Role is the role of the socket. Zero permits nothing.
	Role modelv1.UserRole
}

// containers returns the containers and networks of the agent, if the role may call a method of the control API.
func (inv Inventory) containers(method string) ([]worker.Container, []*dispatchv1.Network, error) {
	if err := rpc.CheckSocketRole(inv.Role, method); err != nil {
		return nil, nil, err
	}
	containers, networks, err := inv.Agent.Containers()
	if err != nil {
		return nil, nil, unavailable(err)
	}
	return containers, networks, nil
}

func unavailable(err error) error {
	return rpc.Refuse(rpc.Errorf(errdefs.ErrUnavailable, "the containers of this node are not known: %v", err), "try again; ctl info shows the state of the node")
}

// container returns the container of a task, if the role may call a method.
func (inv Inventory) container(method string, task []byte) (worker.Container, error) {
	all, _, err := inv.containers(method)
	if err != nil {
		return worker.Container{}, err
	}
	i := slices.IndexFunc(all, func(c worker.Container) bool { return bytes.Equal(c.Spec.Task[:], task) })
	if i < 0 {
		return worker.Container{}, rpc.Errorf(errdefs.ErrNotFound, "the container was removed")
	}
	return all[i], nil
}

// Tasks returns the tasks that have a container, with their templates, the newest first.
func (inv Inventory) Tasks() ([]*controlv1.TaskView, error) {
	all, _, err := inv.containers(controlv1.Control_ListTasks_FullMethodName)
	slices.SortFunc(all, func(a, b worker.Container) int {
		return cmp.Or(cmp.Compare(b.Spec.CreatedIndex, a.Spec.CreatedIndex), bytes.Compare(a.Spec.Task[:], b.Spec.Task[:]))
	})
	tasks := make([]*controlv1.TaskView, len(all))
	for i, c := range all {
		tasks[i] = inv.task(c)
	}
	return tasks, err
}

// task returns what the role may see of a container. Its times are those of the node.
func (inv Inventory) task(c worker.Container) *controlv1.TaskView {
	spec := c.Spec
	out := &controlv1.TaskView{
		Task: &modelv1.Task{
			Id: spec.Task.Bytes(), Service: spec.Service.Bytes(), Node: spec.Node.Bytes(), Revision: spec.Revision, Slot: spec.Slot,
			CreatedIndex: spec.CreatedIndex, CreatedAt: c.CreatedAt.UnixNano(), Attachments: attachmentsOf(c),
			Status: &modelv1.TaskStatus{
				State: c.Status.GetState(), At: c.Status.GetAgentAt(), ExitCode: c.Status.ExitCode, Readiness: taskstate.ReadinessWithoutReason(c.Status),
			},
		},
		ServiceName: spec.ServiceName, NodeName: spec.NodeHostname, Image: spec.Template.GetContainer().GetImage(),
		Template: clusterspec.DiscoveredTemplate(spec.Template),
	}
	if rpc.Grants(inv.Role, rpcv1.Need_NEED_VIEW) {
		out.Task.Status.Error, out.Template = c.Status.GetError(), placeholder.VisibleTaskTemplate(spec.Placeholders())
	}
	if !rpc.Grants(inv.Role, rpcv1.Need_NEED_OPERATE) {
		out.Template = clusterspec.WithHiddenValues(out.GetTemplate())
	}
	return out
}

// attachmentsOf returns the networks of a container. One that has ended has no addresses there.
func attachmentsOf(c worker.Container) (out []*modelv1.Attachment) {
	if len(c.Attachments) > 0 {
		return c.Attachments
	}
	for _, m := range c.Spec.Template.GetNetworks() {
		out = append(out, &modelv1.Attachment{Network: m.GetNetwork()})
	}
	return out
}

// Networks returns the networks in which the node has a task. An agent does not know their labels and options.
func (inv Inventory) Networks() (out []*modelv1.Network, err error) {
	_, networks, err := inv.containers(controlv1.Control_ListNetworks_FullMethodName)
	for _, n := range networks {
		out = append(out, &modelv1.Network{
			Id: n.GetId(), Subnets: n.GetSubnets(), Removing: n.GetName() == "",
			Spec: &modelv1.NetworkSpec{Name: n.GetName(), Internal: n.GetInternal(), Isolated: n.GetIsolated(), Ipv6: n.GetIpv6()},
		})
	}
	return out, err
}

// Volumes returns the volumes of the node, without the node itself. The services of a volume are those whose containers use it.
func (inv Inventory) Volumes(ctx context.Context, sizes bool) (out []*controlv1.VolumeView, err error) {
	containers, _, err := inv.containers(controlv1.Control_ListVolumes_FullMethodName)
	if err != nil {
		return nil, err
	}
	services := make(map[string]string, len(containers))
	for _, c := range containers {
		services[string(c.Spec.Task.Bytes())] = c.Spec.ServiceName
	}
	resp, err := inv.Agent.ListVolumes(ctx, &dispatchv1.ListVolumesRequest{Sizes: sizes})
	for _, v := range resp.GetVolumes() {
		view := &controlv1.VolumeView{Volume: v}
		for _, task := range v.GetTasks() {
			if name, known := services[string(task)]; known && !slices.Contains(view.Services, name) {
				view.Services = append(view.Services, name)
			}
		}
		out = append(out, view)
	}
	return out, err
}

// Processes returns the processes in the container of a task.
func (inv Inventory) Processes(ctx context.Context, task []byte) ([]*controlv1.ProcessInfo, error) {
	return inv.processes(ctx, controlv1.Control_ListProcesses_FullMethodName, task)
}

// ProcessIDs is Processes for every role that may list tasks. A process has only its id, its parent and its start.
func (inv Inventory) ProcessIDs(ctx context.Context, task []byte) (out []*controlv1.ProcessInfo, err error) {
	all, err := inv.processes(ctx, controlv1.Control_ListTasks_FullMethodName, task)
	for _, p := range all {
		out = append(out, &controlv1.ProcessInfo{Pid: p.GetPid(), Parent: p.GetParent(), StartedAt: p.GetStartedAt()})
	}
	return out, err
}

func (inv Inventory) processes(ctx context.Context, method string, task []byte) ([]*controlv1.ProcessInfo, error) {
	c, err := inv.container(method, task)
	if err != nil {
		return nil, err
	}
	resp, err := inv.Agent.Processes(ctx, &controlv1.ListProcessesRequest{Ref: c.Spec.Task.String()})
	return resp.GetProcesses(), err
}
