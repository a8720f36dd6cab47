package dockerapi

import (
	"context"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/events"

	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A taskContainer is a task that has a container, with its service.
type taskContainer struct {
	*controlv1.TaskView
	service *controlv1.ServiceView
}

func (c taskContainer) id() string { return idText(c.GetTask().GetId()) }

// template returns the template of the task, or nil if it is not known any more.
func (c taskContainer) template() *modelv1.TaskTemplate { return templateOf(c.GetTask(), c.service) }

// withTemplate returns the container with a service that has the given template for it.
func (c taskContainer) withTemplate(t *modelv1.TaskTemplate) taskContainer {
	was := c.service.GetService()
	c.service = &controlv1.ServiceView{
		Service:  &modelv1.Service{Id: was.GetId(), Spec: was.GetSpec(), DockerSpelling: was.GetDockerSpelling(), Target: c.GetTask().GetRevision()},
		Template: t, Networks: c.service.GetNetworks(),
	}
	return c
}

// A source answers the requests that read containers, their networks, volumes and images. It checks the caller's permissions. Its
// methods with send return when the stream has ended, and at once with an error of send.
type source interface {
	// containers returns the containers that the server lists.
	containers(ctx context.Context) ([]taskContainer, error)
	// candidates returns the containers whose id begins with prefix, or those of a service.
	candidates(ctx context.Context, prefix, service string) ([]taskContainer, error)
	// reachableTasks returns at least the tasks of all containers that candidates can return.
	reachableTasks(ctx context.Context) ([]*controlv1.TaskView, error)
	// hostOf describes the node of such a task.
	hostOf(ctx context.Context, v *controlv1.TaskView) (*modelv1.NodeDescription, error)
	// template returns the template of a container with the placeholders replaced, or nil if the source does not tell it.
	template(ctx context.Context, c taskContainer) (*modelv1.TaskTemplate, error)
	processes(ctx context.Context, c taskContainer) ([]*controlv1.ProcessInfo, error)
	// readLogs sends the output of c. req names it too.
	readLogs(ctx context.Context, c taskContainer, req *controlv1.ReadServiceLogsRequest, send func(*controlv1.ReadServiceLogsResponse) error) error
	// watchUsage sends a sample every second. It returns nil or errExited when there will be no more.
	watchUsage(ctx context.Context, c taskContainer, send func(*controlv1.TaskUsage) error) error
	// watchEvents first sends when the watch has begun, with or without events.
	watchEvents(ctx context.Context, req *controlv1.WatchEventsRequest, send func([]events.Message) error) error

	networks(ctx context.Context) ([]*modelv1.Network, error)
	network(ctx context.Context, ref string) (*modelv1.Network, error)
	// tasksIn returns at least those tasks of a network whose containers the server lists.
	tasksIn(ctx context.Context, n *modelv1.Network) ([]*controlv1.TaskView, error)

	// volumes returns the volumes that the server lists, and warnings about nodes that do not answer.
	volumes(ctx context.Context, sizes bool) (all []*controlv1.VolumeView, warnings []string, err error)
	volume(ctx context.Context, ref string) (*controlv1.VolumeView, error)

	resolveImage(ctx context.Context, req *controlv1.ResolveImageRequest) (*controlv1.ResolveImageResponse, error)
}

var errExited = rpc.Errorf(errdefs.ErrNotFound, "the container has exited")

// source returns the server's node while that is a worker, and otherwise the managers.
func (s *Server) source() source {
	if own, isWorker := s.inventory(); isWorker {
		return nodeSource{s.own, own}
	}
	return managerSource{s}
}

// volumeSource returns the source that has the server's volumes. Only the managers know those of all nodes.
func (s *Server) volumeSource() source {
	if s.ownVolumes {
		return s.source()
	}
	return managerSource{s}
}

// inventory returns the inventory of the server's node, and whether the node is a worker. It returns nil if the server
// runs outside of a daemon, or the node is locked or in no swarm.
func (s *Server) inventory() (own Inventory, isWorker bool) {
	if s.own == nil {
		return nil, false
	}
	own, isManager := s.own.Inventory()
	return own, own != nil && !isManager
}

func (s *Server) onWorker() bool {
	_, isWorker := s.inventory()
	return isWorker
}
