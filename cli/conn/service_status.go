package conn

import (
	"context"
	"slices"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/servicestatus"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A manager with version 0.4 serves no status of services. The functions in this file then compute it from its lists.

// ListServicesWithStatus is ListServices for callers that need the status of each service.
func ListServicesWithStatus(ctx context.Context, c *Conn, filter *controlv1.Filter) ([]*controlv1.ServiceView, error) {
	services, err := ListServices(ctx, c, filter)
	if err == nil && slices.ContainsFunc(services, func(v *controlv1.ServiceView) bool { return v.GetStatus() == nil }) {
		_, err = computeStatus(ctx, c, services, false)
	}
	return services, err
}

// computeStatus sets the status of the services, and returns their messages of a watch.
func computeStatus(ctx context.Context, c *Conn, services []*controlv1.ServiceView, pulls bool) ([]*controlv1.WatchServiceStatusResponse, error) {
	if len(services) == 0 {
		return nil, nil // an empty filter would select all tasks
	}
	filter := &controlv1.Filter{}
	for _, v := range services {
		filter.Services = append(filter.Services, id.Of(v.GetService().GetId()).String())
	}
	tasks, now, err := ListTasks(ctx, c, filter, pulls)
	if err != nil {
		return nil, err
	}
	nodes, _, err := ListNodes(ctx, c, nil)
	if err != nil {
		return nil, err
	}
	return SetStatus(services, tasks, nodes, now), nil
}

// SetStatus computes the status of the services from lists, and returns their messages of a watch. nodes can be nil.
func SetStatus(services []*controlv1.ServiceView, tasks []*controlv1.TaskView, nodes []*controlv1.NodeView, now int64) (states []*controlv1.WatchServiceStatusResponse) {
	tasksOf, byID := map[string][]*controlv1.TaskView{}, map[id.ID]*modelv1.Node{}
	for _, n := range nodes {
		byID[id.Of(n.GetNode().GetId())] = n.GetNode()
	}
	for _, t := range tasks {
		service := string(t.GetTask().GetService())
		tasksOf[service] = append(tasksOf[service], t)
	}
	for _, v := range services {
		own := tasksOf[string(v.GetService().GetId())]
		v.Status = servicestatus.FromViews(v, own, func(x id.ID) *modelv1.Node { return byID[x] }, now)
		v.Running = v.GetStatus().GetRunning()
		servicestatus.Shorten(v.GetStatus(), servicestatus.MaxWatchedSlots)
		states = append(states, &controlv1.WatchServiceStatusResponse{Id: v.GetService().GetId(), Service: v, Tasks: own, Now: now})
	}
	return states
}

// A StatusWatch returns the messages of WatchServiceStatus.
type StatusWatch struct {
	receive, poll func() (*controlv1.WatchServiceStatusResponse, error)
}

// WatchStatus opens a watch of the services with the ids, as [Watch] does.
func WatchStatus(ctx context.Context, c *Conn, services [][]byte, broke error) (*StatusWatch, error) {
	stream, err := Watch(ctx, c, controlv1.ControlClient.WatchServiceStatus, &controlv1.WatchServiceStatusRequest{Services: services}, broke)
	if err != nil {
		return nil, err
	}
	var queue []*controlv1.WatchServiceStatusResponse
	isFirst := true
	poll := func() (next *controlv1.WatchServiceStatusResponse, err error) {
		for ; len(queue) == 0; isFirst = false {
			if !isFirst {
				if err := c.Pause(ctx); err != nil {
					return nil, err
				}
			}
			if queue, err = pollStatus(ctx, c, services); err != nil {
				return nil, err
			}
		}
		next, queue = queue[0], queue[1:]
		return next, nil
	}
	return &StatusWatch{stream.Recv, poll}, nil
}

// Recv returns the next message.
func (w *StatusWatch) Recv() (*controlv1.WatchServiceStatusResponse, error) {
	m, err := w.receive()
	if errdefs.IsNotImplemented(err) {
		w.receive = w.poll
		return w.poll()
	}
	return m, err
}

// pollStatus returns a message for each of the services, or none if the caller should ask again.
func pollStatus(ctx context.Context, c *Conn, services [][]byte) (states []*controlv1.WatchServiceStatusResponse, err error) {
	filter := &controlv1.Filter{}
	for _, x := range services {
		filter.Ids = append(filter.Ids, id.Of(x).String())
	}
	views, err := ListServices(ctx, c, filter)
	if err == nil {
		states, err = computeStatus(ctx, c, views, true)
	}
	switch {
	case ctx.Err() == nil && (errdefs.IsNotFound(err) || errdefs.IsDeadlineExceeded(err)): // a removal between the calls, or an election
		return nil, nil
	case err != nil:
		return nil, err
	}
	for _, x := range services {
		if !slices.ContainsFunc(views, func(v *controlv1.ServiceView) bool { return string(v.GetService().GetId()) == string(x) }) {
			states = append(states, &controlv1.WatchServiceStatusResponse{Id: x})
		}
	}
	return states, nil
}
