package control

import (
	"context"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/servicestatus"
	"github.com/skep-project/skep/internal/wait"
	"github.com/skep-project/skep/manager/control/nodes"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

const (
	// maxWatchedServices limits the services of one watch. A request with more is refused.
	maxWatchedServices = 10_000
	// restFactor is how many times longer than a look at the services a watch rests after it. So a watch of a large deployment
	// takes at most a fifth of one core.
	restFactor = 4
)

// WatchServiceStatus sends the status of each service, and again when it has changed. The stream ends if this manager loses contact
// with the quorum, so that the caller tries another manager.
func (s *Server) WatchServiceStatus(msg *controlv1.WatchServiceStatusRequest, stream grpc.ServerStreamingServer[controlv1.WatchServiceStatusResponse]) error {
	if n := len(msg.GetServices()); n == 0 || n > maxWatchedServices {
		return rpc.Errorf(errdefs.ErrInvalidArgument, "watch %d services: want 1 to %d", n, maxWatchedServices)
	}
	var services []id.ID
	keys := []store.Key{{Kind: store.KindNode}, {Kind: store.KindClusterVolume}}
	for _, b := range msg.GetServices() {
		x, err := id.FromBytes(b)
		if err != nil {
			return rpc.Errorf(errdefs.ErrInvalidArgument, "watch services: %v", err)
		}
		services, keys = append(services, x), append(keys, store.Key{Kind: store.KindService, ID: x}, store.KeyTasksOfService(x))
	}
	ctx, w := stream.Context(), s.cfg.DB.Watch(keys...)
	defer w.Close()
	pulls := make(chan nodes.Progress)
	defer s.WatchPulls(ctx, pulls, services...)()
	ticker := time.NewTicker(contactInterval) // the end of a crash loop comes without a change
	defer ticker.Stop()
	var progress nodes.Progress
	sent := make([]*controlv1.WatchServiceStatusResponse, len(services))
	for {
		began, viewer := time.Now(), newServiceViewer(s.snapshot())
		var changed []*controlv1.WatchServiceStatusResponse
		for i, x := range services {
			if resp := viewer.watchedStatus(ctx, x, progress); !proto.Equal(resp, sent[i]) {
				sent[i], changed = resp, append(changed, resp)
			}
		}
		rest := restFactor * time.Since(began)
		for _, resp := range changed {
			if err := stream.Send(&controlv1.WatchServiceStatusResponse{Id: resp.GetId(), Service: resp.GetService(), Tasks: resp.GetTasks(), Now: now(viewer.snap)}); err != nil {
				return err
			}
		}
		wait.Sleep(ctx, rest)
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-w.C():
			w.Take()
		case progress = <-pulls:
		case <-ticker.C:
			if err := s.cfg.Group.Contact(); err != nil {
				return err
			}
		}
	}
}

// watchedStatus returns the message about a service, without its time.
func (v serviceViewer) watchedStatus(ctx context.Context, service id.ID, progress nodes.Progress) *controlv1.WatchServiceStatusResponse {
	resp, svc := &controlv1.WatchServiceStatusResponse{Id: service.Bytes()}, v.snap.Service(service)
	if svc == nil {
		return resp
	}
	resp.Service = visibleService(ctx, v.viewWithSlots(svc, servicestatus.MaxWatchedSlots))
	for _, slot := range resp.GetService().GetStatus().GetSlots() {
		for _, task := range [][]byte{slot.GetTask(), slot.GetSuccessor()} {
			if len(task) > 0 {
				resp.Tasks = append(resp.Tasks, v.statuses.Task(id.Of(task)))
			}
		}
	}
	progress.AddTo(resp.GetTasks())
	return resp
}
