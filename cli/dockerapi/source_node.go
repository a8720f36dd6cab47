package dockerapi

import (
	"context"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/events"

	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/taskstate"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A Node is the node in whose daemon a server runs.
type Node interface {
	// Info returns the state of the daemon.
	Info() *localv1.InfoResponse
	// Inventory returns nil while the node is locked or in no swarm.
	Inventory() (inventory Inventory, isManager bool)
}

// An Inventory shows the containers and volumes of a node without a manager, and checks the role as managers do. Package agent/inventory
// describes its methods.
type Inventory interface {
	Tasks() ([]*controlv1.TaskView, error)
	Networks() ([]*modelv1.Network, error)
	Volumes(ctx context.Context, sizes bool) ([]*controlv1.VolumeView, error)
	ResolveImage(ctx context.Context, req *controlv1.ResolveImageRequest) (*controlv1.ResolveImageResponse, error)
	Processes(ctx context.Context, task []byte) ([]*controlv1.ProcessInfo, error)
	ProcessIDs(ctx context.Context, task []byte) ([]*controlv1.ProcessInfo, error)
	ReadLogs(ctx context.Context, task []byte, req *controlv1.ReadServiceLogsRequest, send func(*controlv1.ReadServiceLogsResponse) error) error
	WatchUsage(ctx context.Context, task []byte, send func(*controlv1.TaskUsage) error) error
	WatchEvents(ctx context.Context, req *controlv1.WatchEventsRequest, began func() error, send func(at int64, action string, task *controlv1.TaskView) error) error
}

// nodeSource is the source that asks the inventory of the server's node.
type nodeSource struct {
	node      Node
	inventory Inventory
}

func (n nodeSource) containers(context.Context) (out []taskContainer, err error) {
	networks, err := n.inventory.Networks()
	if err != nil {
		return nil, err
	}
	known := &controlv1.ServiceView{} // a node knows no more of a service than its tasks need
	for _, v := range networks {
		known.Networks = append(known.Networks, &controlv1.NetworkSummary{Id: v.GetId(), Name: v.GetSpec().GetName(), Subnets: v.GetSubnets(), Ipv6: v.GetSpec().GetIpv6()})
	}
	tasks, err := n.inventory.Tasks()
	address := n.node.Info().GetAddress()
	for _, v := range tasks {
		v.NodeAddress = address
		out = append(out, taskContainer{v, known}.withTemplate(v.GetTemplate()))
	}
	return out, err
}

func (n nodeSource) candidates(ctx context.Context, prefix, service string) ([]taskContainer, error) {
	all, err := n.containers(ctx)
	return slices.DeleteFunc(all, func(c taskContainer) bool {
		return service != "" && c.GetServiceName() != service || !strings.HasPrefix(c.id(), prefix)
	}), err
}

func (n nodeSource) reachableTasks(context.Context) ([]*controlv1.TaskView, error) {
	return n.inventory.Tasks()
}

func (n nodeSource) hostOf(context.Context, *controlv1.TaskView) (*modelv1.NodeDescription, error) {
	return n.node.Info().GetDescription(), nil
}

func (n nodeSource) template(_ context.Context, c taskContainer) (*modelv1.TaskTemplate, error) {
	return c.GetTemplate(), nil
}

func (n nodeSource) processes(ctx context.Context, c taskContainer) ([]*controlv1.ProcessInfo, error) {
	return n.inventory.Processes(ctx, c.GetTask().GetId())
}

func (n nodeSource) readLogs(ctx context.Context, c taskContainer, req *controlv1.ReadServiceLogsRequest, send func(*controlv1.ReadServiceLogsResponse) error) error {
	return n.inventory.ReadLogs(ctx, c.GetTask().GetId(), req, send)
}

func (n nodeSource) watchUsage(ctx context.Context, c taskContainer, send func(*controlv1.TaskUsage) error) error {
	return n.inventory.WatchUsage(ctx, c.GetTask().GetId(), send)
}

func (n nodeSource) watchEvents(ctx context.Context, req *controlv1.WatchEventsRequest, send func([]events.Message) error) error {
	return n.inventory.WatchEvents(ctx, req, func() error { return send(nil) }, func(at int64, action string, task *controlv1.TaskView) error {
		return send([]events.Message{nodeEvent(at, action, task)})
	})
}

// nodeEvent translates an event of the inventory.
func nodeEvent(at int64, action string, v *controlv1.TaskView) events.Message {
	attributes := eventAttributes(v)
	out := events.Message{
		Type: events.ContainerEventType, Scope: containerScope, Time: at / int64(time.Second), TimeNano: at,
		Actor: events.Actor{ID: idText(v.GetTask().GetId()), Attributes: attributes},
	}
	switch action {
	case taskstate.Name(taskstate.Running):
		out.Action = events.ActionStart
	case "destroy":
		out.Action = events.ActionDestroy
	case "withdrawn", "returned":
		out.Action = healthActions[action]
	default:
		out.Action, attributes["exitCode"] = events.ActionDie, strconv.Itoa(int(v.GetTask().GetStatus().GetExitCode()))
	}
	return out
}

// eventAttributes returns the attributes of the events of a container in the inventory. As in Docker, they contain its labels.
func eventAttributes(v *controlv1.TaskView) map[string]string {
	attributes := containerLabels(v, v.GetTemplate().GetContainer().GetLabels())
	attributes["name"], attributes["image"], attributes["node"] = containerName(v), familiarImage(v.GetImage()), v.GetNodeName()
	return attributes
}

func (n nodeSource) networks(context.Context) ([]*modelv1.Network, error) {
	return n.inventory.Networks()
}

func (n nodeSource) network(_ context.Context, ref string) (*modelv1.Network, error) {
	all, err := n.inventory.Networks()
	if err != nil {
		return nil, err
	}
	if i := slices.IndexFunc(all, func(v *modelv1.Network) bool { return v.GetSpec().GetName() == ref }); i >= 0 {
		return all[i], nil
	}
	all = slices.DeleteFunc(all, func(v *modelv1.Network) bool { return !strings.HasPrefix(idText(v.GetId()), ref) })
	switch len(all) {
	case 0:
		return nil, notFound("network", ref)
	case 1:
		return all[0], nil
	}
	return nil, rpc.Errorf(errdefs.ErrInvalidArgument, "network %s is ambiguous (%d matches found)", rpc.OneLine(ref, 60), len(all))
}

func (n nodeSource) tasksIn(context.Context, *modelv1.Network) ([]*controlv1.TaskView, error) {
	return n.inventory.Tasks()
}

func (n nodeSource) volumes(ctx context.Context, sizes bool) (all []*controlv1.VolumeView, warnings []string, err error) {
	all, err = n.inventory.Volumes(ctx, sizes)
	own := n.node.Info()
	for _, v := range all {
		v.Node, v.NodeName = own.GetNode(), own.GetHostname()
	}
	return all, nil, err
}

func (n nodeSource) volume(ctx context.Context, name string) (*controlv1.VolumeView, error) {
	all, _, err := n.volumes(ctx, false)
	if err != nil {
		return nil, err
	}
	i := slices.IndexFunc(all, func(v *controlv1.VolumeView) bool { return v.GetVolume().GetName() == name })
	if i < 0 {
		return nil, notFound("volume", name)
	}
	return all[i], nil
}

func (n nodeSource) resolveImage(ctx context.Context, req *controlv1.ResolveImageRequest) (*controlv1.ResolveImageResponse, error) {
	return n.inventory.ResolveImage(ctx, req)
}
