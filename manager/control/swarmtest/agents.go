package swarmtest

import (
	"context"
	"log/slog"
	"slices"
	"testing/synctest"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/reconcile"
	"github.com/skep-project/skep/manager/store"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// Settle runs the reconcile loop until it waits. It must be called under synctest. The nodes start and stop their tasks, but outcome can return
// another status for a task that should run. A held task gets no further than READY, unless it is rejected.
func (w *World) Settle(outcome func(*store.Task) *modelv1.TaskStatus) {
	w.Helper()
	ctx, stop := context.WithCancel(w.Context())
	done := make(chan error, 1)
	loop := reconcile.New(reconcile.Config{DB: w.DB, Store: w.Store, Log: slog.New(slog.DiscardHandler)})
	go func() { done <- loop.Run(ctx) }()
	for acted := true; acted; {
		synctest.Wait()
		acted = false
		for t := range w.Snapshot().Tasks() {
			if t.Terminal() || w.Snapshot().Node(t.Node).GetStatus().GetState() != modelv1.NodeState_NODE_STATE_READY {
				continue
			}
			status := &modelv1.TaskStatus{State: taskstate.Running}
			if t.Desired > taskstate.Running && (!w.IgnoresStops || t.Observed != taskstate.Running) {
				status.State = taskstate.Shutdown
			} else if outcome != nil {
				status = outcome(t)
			}
			if t.Desired == taskstate.Ready && status.GetState() > taskstate.Ready && status.GetState() != taskstate.Rejected {
				status = &modelv1.TaskStatus{State: taskstate.Ready}
			}
			if status.GetState() > t.Observed {
				acted = true
				w.Do(&logv1.Operation{Op: &logv1.Operation_Report{Report: &logv1.Report{Task: t.ID.Bytes(), Node: t.Node.Bytes(), Status: status}}})
			}
		}
	}
	stop()
	if err := <-done; err != nil {
		w.Error(err)
	}
}

// Ends returns an outcome for Settle.
func Ends(state taskstate.State, text string) func(*store.Task) *modelv1.TaskStatus {
	return func(*store.Task) *modelv1.TaskStatus { return &modelv1.TaskStatus{State: state, Error: text} }
}

// RunFor runs the swarm for d, in which tasks fail with the given error while it is not empty.
func (w *World) RunFor(d time.Duration, fails func(*store.Task) string) {
	w.Helper()
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(6 * time.Second) {
		w.Settle(func(t *store.Task) *modelv1.TaskStatus {
			if text := fails(t); text != "" {
				return &modelv1.TaskStatus{State: taskstate.Failed, Error: text}
			}
			return &modelv1.TaskStatus{State: taskstate.Running}
		})
	}
}

// A Call answers a request of a manager in place of the agent of a node.
type Call = func(ctx context.Context, node id.ID, kind dispatchv1.StreamKind, req, resp proto.Message) error

// NodeVolumes has the volumes of each node, by the number of the node. A missing node does not answer.
type NodeVolumes map[byte][]*modelv1.NodeVolume

// Call answers a request of a manager as the agent of the node does.
func (n NodeVolumes) Call(_ context.Context, node id.ID, kind dispatchv1.StreamKind, req, resp proto.Message) error {
	all, up := n[node[15]]
	if !up {
		return rpc.Errorf(errdefs.ErrFailedPrecondition, "node dev%02d is down: no heartbeat", node[15])
	}
	switch req := req.(type) {
	case *dispatchv1.ListVolumesRequest:
		for _, v := range all {
			if len(req.GetNames()) == 0 || slices.Contains(req.GetNames(), v.GetName()) {
				resp.(*dispatchv1.ListVolumesResponse).Volumes = append(resp.(*dispatchv1.ListVolumesResponse).Volumes, v)
			}
		}
	case *dispatchv1.CreateVolumeRequest:
		made := &modelv1.NodeVolume{Name: req.GetName(), Id: req.GetId()}
		n[node[15]] = append(all, made)
		resp.(*dispatchv1.CreateVolumeResponse).Volume = made
	case *dispatchv1.RemoveVolumeRequest:
		n[node[15]] = slices.DeleteFunc(all, func(v *modelv1.NodeVolume) bool { return v.GetName() == req.GetName() })
	}
	return nil
}
