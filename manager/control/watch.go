package control

import (
	"context"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/parts"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/control/clustervolumes"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/control/lookup"
	"github.com/skep-project/skep/manager/control/nodes"
	"github.com/skep-project/skep/manager/control/volumes"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// WatchService sends a service with its tasks, and then their changes, until the service
// is removed or the caller disconnects. Each message contains the complete state up to
// one index. Changes during a send are in the next message. The stream ends if this
// manager loses contact with the quorum, so that the caller tries another manager.
func (s *Server) WatchService(msg *controlv1.WatchServiceRequest, stream grpc.ServerStreamingServer[controlv1.WatchServiceResponse]) error {
	svc, err := lookup.Service(s.snapshot(), msg.GetRef())
	if err != nil {
		return err
	}
	x := id.Of(svc.GetId())
	// The view of a task contains the name of its node and the time at which the contact
	// to the node was lost, so changes of nodes matter too. Its reason can be the fault of a volume.
	w := s.cfg.DB.Watch(store.Key{Kind: store.KindService, ID: x}, store.KeyTasksOfService(x), store.Key{Kind: store.KindNode}, store.Key{Kind: store.KindClusterVolume})
	defer w.Close()
	pulls := make(chan nodes.Progress)
	if msg.GetPulls() {
		defer s.WatchPulls(stream.Context(), pulls, x)()
	}
	var progress nodes.Progress
	snap := s.snapshot()
	resp := fullUpdate(snap, x)
	ticker := time.NewTicker(contactInterval)
	defer ticker.Stop()
	for {
		if resp != nil {
			clustervolumes.NewReasons(snap).AddTo(resp.GetTasks()...)
			progress.AddTo(resp.GetTasks())
			resp.Service = visibleService(stream.Context(), resp.GetService())
			if err := sendWatch(stream, resp, msg.GetParts()); err != nil || resp.GetRemoved() {
				return err
			}
		}
		select {
		case <-stream.Context().Done():
			return context.Cause(stream.Context())
		case <-w.C():
		case <-ticker.C:
			if err := s.cfg.Group.Contact(); err != nil {
				return err
			}
			resp = nil
			continue
		case progress = <-pulls:
			resp = pullUpdate(snap, x)
			continue
		}
		changes, reset := w.Take()
		before := snap
		snap = s.snapshot()
		if reset || mountFaultChanged(before, snap, x) {
			resp = fullUpdate(snap, x)
		} else {
			resp = incrementalUpdate(snap, x, changes)
		}
	}
}

// mountFaultChanged reports whether the fault of the mounts of a service differs in two states. Its record does not show that.
func mountFaultChanged(before, after *store.Snapshot, service id.ID) bool {
	fault := func(snap *store.Snapshot) *controlv1.MountFault {
		return volumes.FindMisplacements(snap).Fault(snap, snap.Service(service))
	}
	return !proto.Equal(fault(before), fault(after))
}

// sendWatch sends resp. It splits the tasks if the caller supports parts.
func sendWatch(stream grpc.ServerStreamingServer[controlv1.WatchServiceResponse], resp *controlv1.WatchServiceResponse, inParts bool) error {
	tasks := resp.GetTasks()
	if !inParts {
		return stream.Send(resp)
	}
	for from, to := range parts.Ranges(len(tasks), func(i int) int { return proto.Size(tasks[i]) }) {
		part := &controlv1.WatchServiceResponse{Index: resp.GetIndex(), Now: resp.GetNow(), Part: true}
		if to == len(tasks) {
			part = resp
		}
		part.Tasks = tasks[from:to]
		if err := stream.Send(part); err != nil {
			return err
		}
	}
	return nil
}

// contactInterval is the interval at which a stream checks the contact with the quorum.
const contactInterval = time.Second

// fullUpdate returns the first message, or the one after a reset.
func fullUpdate(snap *store.Snapshot, service id.ID) *controlv1.WatchServiceResponse {
	resp := &controlv1.WatchServiceResponse{Index: snap.Index(), Now: now(snap)}
	svc := snap.Service(service)
	if svc == nil {
		resp.Removed = true
		return resp
	}
	resp.Service, resp.Complete = newServiceViewer(snap).view(svc), true
	for t := range snap.TasksByService(service) {
		resp.Tasks = append(resp.Tasks, watchedTask(snap, t))
	}
	return resp
}

// watchedTask shows a global task that awaits its node as shut down. Clients would wait for it.
func watchedTask(snap *store.Snapshot, t *store.Task) *controlv1.TaskView {
	v := display.Task(snap, t)
	if display.AwaitsNode(snap, t) {
		v.Task.Desired = taskstate.Shutdown
	}
	return v
}

// incrementalUpdate returns the message for the changes, or nil if they do not affect the
// service.
func incrementalUpdate(snap *store.Snapshot, service id.ID, changes []store.Change) *controlv1.WatchServiceResponse {
	resp := &controlv1.WatchServiceResponse{Index: snap.Index(), Now: now(snap)}
	tasks, nodes := make(map[id.ID]bool), make(map[id.ID]bool)
	touched := false
	for _, c := range changes {
		switch c.Kind {
		case store.KindService:
			touched = true
		case store.KindTask:
			tasks[c.ID()] = true
		case store.KindNode:
			nodes[c.ID()] = true
		case store.KindClusterVolume:
			for t := range snap.TasksByClusterVolume(c.ID()) {
				if t.Service == service {
					tasks[t.ID] = true
				}
			}
		}
	}
	svc := snap.Service(service)
	if svc == nil {
		resp.Removed = true
		return resp
	}
	if touched {
		resp.Service = newServiceViewer(snap).view(svc)
	}
	if len(nodes) > 0 {
		for t := range snap.TasksByService(service) {
			if nodes[t.Node] {
				tasks[t.ID] = true
			}
		}
	}
	for x := range tasks {
		if t := snap.Task(x); t != nil {
			resp.Tasks = append(resp.Tasks, watchedTask(snap, t))
		} else {
			resp.Gone = append(resp.Gone, x.Bytes())
		}
	}
	if !touched && len(tasks) == 0 {
		return nil
	}
	return resp
}

// pullUpdate returns the message with the tasks whose progress may have changed, or nil if there are
// none. snap is the state that the caller has.
func pullUpdate(snap *store.Snapshot, service id.ID) *controlv1.WatchServiceResponse {
	tasks := nodes.PullingTasks(snap, service)
	if len(tasks) == 0 {
		return nil
	}
	return &controlv1.WatchServiceResponse{Index: snap.Index(), Now: now(snap), Tasks: tasks}
}
