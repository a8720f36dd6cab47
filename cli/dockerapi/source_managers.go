package dockerapi

import (
	"context"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/events"
	"google.golang.org/grpc"

	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// managerSource is the source that calls the managers. They know the containers of all nodes.
type managerSource struct{ *Server }

func (m managerSource) containers(ctx context.Context) ([]taskContainer, error) {
	services, err := m.servicesOf(ctx, nil)
	if err != nil {
		return nil, err
	}
	tasks, err := m.tasks(ctx, m.listedNodes())
	return withServices(tasks, services), err
}

// listedNodes returns a filter for the tasks whose containers the server lists.
func (m managerSource) listedNodes() *controlv1.Filter {
	if m.own != nil && !m.allContainers {
		return &controlv1.Filter{Nodes: []string{"self"}}
	}
	return &controlv1.Filter{}
}

// withServices returns the tasks that have a container and one of the services.
func withServices(tasks []*controlv1.TaskView, services map[string]*controlv1.ServiceView) (out []taskContainer) {
	for _, v := range tasks {
		if svc := services[idText(v.GetTask().GetService())]; svc != nil && hasContainer(v.GetTask()) {
			out = append(out, taskContainer{v, svc})
		}
	}
	return out
}

func (m managerSource) candidates(ctx context.Context, prefix, service string) ([]taskContainer, error) {
	if service == "" {
		v, svc, err := m.task(ctx, prefix)
		if errdefs.IsNotFound(err) || err == nil && !hasContainer(v.GetTask()) {
			return nil, nil
		}
		return []taskContainer{{v, svc}}, err
	}
	services, err := m.servicesOf(ctx, []string{service})
	for id := range services { // at most one
		tasks, err := m.tasks(ctx, &controlv1.Filter{Services: []string{id}})
		return withServices(tasks, services), err
	}
	return nil, err
}

func (m managerSource) reachableTasks(ctx context.Context) ([]*controlv1.TaskView, error) {
	return m.tasks(ctx, &controlv1.Filter{})
}

func (m managerSource) hostOf(ctx context.Context, v *controlv1.TaskView) (*modelv1.NodeDescription, error) {
	resp, err := m.node(ctx, idText(v.GetTask().GetNode()))
	return resp.GetNode().GetNode().GetDescription(), err
}

func (m managerSource) template(ctx context.Context, c taskContainer) (*modelv1.TaskTemplate, error) {
	resp, err := m.api.ListTasks(ctx, &controlv1.ListTasksRequest{Filter: &controlv1.Filter{Ids: []string{c.id()}}, Templates: true})
	if len(resp.GetTasks()) == 0 {
		return nil, err
	}
	return resp.GetTasks()[0].GetTemplate(), nil
}

func (m managerSource) processes(ctx context.Context, c taskContainer) ([]*controlv1.ProcessInfo, error) {
	resp, err := m.api.ListProcesses(ctx, &controlv1.ListProcessesRequest{Ref: c.id()})
	return resp.GetProcesses(), err
}

func (m managerSource) readLogs(ctx context.Context, _ taskContainer, req *controlv1.ReadServiceLogsRequest, send func(*controlv1.ReadServiceLogsResponse) error) error {
	return m.readServiceLogs(ctx, req, send)
}

func (m managerSource) watchUsage(ctx context.Context, c taskContainer, send func(*controlv1.TaskUsage) error) error {
	stream, err := m.api.WatchStats(ctx, &controlv1.WatchStatsRequest{Refs: []string{c.id()}})
	if err != nil {
		return err
	}
	return receiveAll(stream, func(resp *controlv1.WatchStatsResponse) error {
		if len(resp.GetTasks()) > 0 {
			return send(resp.GetTasks()[0])
		}
		for node, reason := range resp.GetTargets().GetFailures() {
			return rpc.Errorf(errdefs.ErrUnavailable, "node %s does not answer: %s", rpc.OneLine(node, 100), rpc.OneLine(reason, 500))
		}
		if resp.GetTargets() != nil && len(resp.GetTargets().GetTasks()) == 0 {
			return errExited
		}
		return nil
	})
}

func (m managerSource) watchEvents(ctx context.Context, req *controlv1.WatchEventsRequest, send func([]events.Message) error) error {
	own := ownContainers{}
	own.read(m.Server)
	stream, err := m.api.WatchEvents(ctx, req)
	if err != nil {
		return err
	}
	return receiveAll(stream, func(resp *controlv1.WatchEventsResponse) error { // the first one has no events
		var batch []events.Message
		for _, v := range resp.GetEvents() {
			if e, known := dockerEvent(resp.GetAt(), v); known {
				batch = append(batch, e)
			}
		}
		if slices.ContainsFunc(batch, func(e events.Message) bool { return e.Type == events.ContainerEventType && own[e.Actor.ID] == nil }) {
			own.read(m.Server)
		}
		own.describe(batch)
		return send(batch)
	})
}

// ownContainers holds the attributes of the containers of the server's node by id, for one stream of events. The events of the
// managers have no labels and no image. An entry ends with the event destroy, which can follow the removal of the container.
type ownContainers map[string]map[string]string

// read adds the containers that the node has now.
func (o ownContainers) read(s *Server) {
	own, _ := s.inventory()
	if own == nil {
		return
	}
	tasks, _ := own.Tasks() // while the agent does not run, events have only the attributes of the managers
	for _, v := range tasks {
		if id := idText(v.GetTask().GetId()); o[id] == nil {
			o[id] = eventAttributes(v)
		}
	}
}

// describe adds the missing attributes to the events of the known containers.
func (o ownContainers) describe(batch []events.Message) {
	for i, e := range batch {
		if all := maps.Clone(o[e.Actor.ID]); all != nil {
			maps.Copy(all, e.Actor.Attributes)
			batch[i].Actor.Attributes = all
		}
		if e.Action == events.ActionDestroy {
			delete(o, e.Actor.ID)
		}
	}
}

// receiveAll passes the messages of a stream to use, until the stream ends or use fails.
func receiveAll[T any](stream grpc.ServerStreamingClient[T], use func(*T) error) error {
	for {
		m, err := stream.Recv()
		if err == io.EOF { //nolint:errorlint // gRPC returns it as it is
			return nil
		}
		if err == nil {
			err = use(m)
		}
		if err != nil {
			return err
		}
	}
}

func (m managerSource) network(ctx context.Context, ref string) (*modelv1.Network, error) {
	resp, err := m.api.GetNetwork(ctx, &controlv1.GetNetworkRequest{Ref: ref})
	return resp.GetNetwork(), err
}

func (m managerSource) tasksIn(ctx context.Context, n *modelv1.Network) ([]*controlv1.TaskView, error) {
	where := m.listedNodes()
	where.Networks = []string{idText(n.GetId())}
	return m.tasks(ctx, where)
}

func (m managerSource) volumes(ctx context.Context, sizes bool) (all []*controlv1.VolumeView, warnings []string, err error) {
	var where *controlv1.Filter
	if m.ownVolumes {
		where = &controlv1.Filter{Nodes: []string{"self"}}
	}
	all, err = readPages(func(p *controlv1.Page) (*controlv1.ListVolumesResponse, error) {
		resp, err := m.api.ListVolumes(ctx, &controlv1.ListVolumesRequest{Filter: where, Page: p, Sizes: sizes})
		warnings = append(warnings, resp.GetWarnings()...)
		return resp, err
	}, (*controlv1.ListVolumesResponse).GetVolumes)
	return all, warnings, err
}

func (m managerSource) volume(ctx context.Context, ref string) (*controlv1.VolumeView, error) {
	if m.ownVolumes {
		if strings.Contains(ref, "/") { // NODE/VOLUME
			return nil, notFound("volume", ref)
		}
		ref = "self/" + ref
	}
	resp, err := m.api.GetVolume(ctx, &controlv1.GetVolumeRequest{Ref: ref})
	return resp.GetVolume(), err
}

func (m managerSource) resolveImage(ctx context.Context, req *controlv1.ResolveImageRequest) (*controlv1.ResolveImageResponse, error) {
	return m.api.ResolveImage(ctx, req)
}
