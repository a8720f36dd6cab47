package control

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	// pullNodes limits how many nodes a request asks for their pulls, all at the same time. The tasks
	// of further nodes have no progress.
	pullNodes = 64
	// pullTimeout limits the wait for the nodes. The tasks of a slower node have no progress.
	pullTimeout = 2 * time.Second
	// pullInterval is the interval at which WatchService asks the nodes.
	pullInterval = 2 * time.Second
	// maxRetryReason limits why a node retries a step, in bytes. The rest is cut off.
	maxRetryReason = 1200
)

// pullProgress contains the progress of image pulls on several nodes, and why they retry steps of tasks.
type pullProgress struct {
	images  map[nodeImage]*modelv1.PullProgress
	retries map[nodeTask]string
}

type nodeTask struct{ node, task id.ID }

type nodeImage struct {
	node  id.ID
	image string
}

// addTo adds the progress to the tasks whose images are being pulled, and the reason to those with a retried step.
func (p pullProgress) addTo(tasks []*controlv1.TaskView) {
	for _, v := range tasks {
		node := idOf(v.GetTask().GetNode())
		if mayPull(v) {
			v.Pull = p.images[nodeImage{node, v.GetImage()}]
		}
		if reason := p.retries[nodeTask{node, idOf(v.GetTask().GetId())}]; reason != "" && mayRetry(v) {
			v.Task.Reason = reason
		}
	}
}

// mayRetry reports whether the node of a task is preparing, starting or stopping it.
func mayRetry(v *controlv1.TaskView) bool {
	state := v.GetTask().GetStatus().GetState()
	stops := v.GetTask().GetDesired() > taskstate.Complete && state >= taskstate.Preparing && !taskstate.Terminal(state)
	return (state == taskstate.Preparing || state == taskstate.Starting || stops) && v.GetUnknownSince() == 0
}

func mayPull(v *controlv1.TaskView) bool {
	return v.GetTask().GetStatus().GetState() == taskstate.Preparing && v.GetUnknownSince() == 0
}

// pullsOf asks the nodes of tasks for the images that they are pulling and the steps that they retry. Nodes that do
// not answer, for example because they run an older version, are missing in the result.
func (s *Server) pullsOf(ctx context.Context, tasks []*controlv1.TaskView) pullProgress {
	var nodes []id.ID
	for _, v := range tasks {
		if node := idOf(v.GetTask().GetNode()); mayRetry(v) && len(nodes) < pullNodes && !slices.Contains(nodes, node) {
			nodes = append(nodes, node)
		}
	}
	if s.cfg.CallNode == nil || len(nodes) == 0 {
		return pullProgress{}
	}
	ctx, stop := context.WithTimeout(ctx, pullTimeout)
	defer stop()
	answers := make([]*dispatchv1.ListPullsResponse, len(nodes))
	var asked sync.WaitGroup
	for i, node := range nodes {
		asked.Go(func() {
			answer := &dispatchv1.ListPullsResponse{}
			if err := s.cfg.CallNode(ctx, node, dispatchv1.StreamKind_STREAM_KIND_LIST_PULLS, &dispatchv1.ListPullsRequest{}, answer); err == nil {
				answers[i] = answer
			}
		})
	}
	asked.Wait()
	return progressOf(nodes, answers)
}

// progressOf returns the content of the nodes' answers.
func progressOf(nodes []id.ID, answers []*dispatchv1.ListPullsResponse) pullProgress {
	found := pullProgress{images: map[nodeImage]*modelv1.PullProgress{}, retries: map[nodeTask]string{}}
	for i, node := range nodes {
		for _, p := range answers[i].GetPulls() {
			if p.GetProgress().GetTotal() > 0 { // the node can be compromised
				found.images[nodeImage{node, p.GetImage()}] = p.GetProgress()
			}
		}
		for _, r := range answers[i].GetRetries() {
			found.retries[nodeTask{node, idOf(r.GetTask())}] = rpc.OneLine(r.GetReason(), maxRetryReason)
		}
	}
	return found
}

// startPullWatch runs watchPulls until the caller calls stop.
func (s *Server) startPullWatch(ctx context.Context, service id.ID, to chan<- pullProgress) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	running.Go(func() { s.watchPulls(ctx, service, to) })
	return func() { cancel(); running.Wait() }
}

// watchPulls sends the progress of a service's image pulls until ctx ends, but nothing while no task
// can pull.
func (s *Server) watchPulls(ctx context.Context, service id.ID, to chan<- pullProgress) {
	tick := time.NewTicker(pullInterval)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		tasks := pullingTasks(s.snapshot(), service)
		if len(tasks) == 0 {
			continue
		}
		select {
		case to <- s.pullsOf(ctx, tasks):
		case <-ctx.Done():
			return
		}
	}
}

// pullingTasks returns the tasks of a service whose images may be pulled now.
func pullingTasks(snap *store.Snapshot, service id.ID) (tasks []*controlv1.TaskView) {
	for t := range snap.TasksByService(service) {
		if t.Observed != taskstate.Preparing {
			continue
		}
		if v := display.Task(snap, t); mayPull(v) {
			tasks = append(tasks, v)
		}
	}
	return tasks
}

// retryingTasks returns the tasks of a service of which a node may retry a step now.
func retryingTasks(snap *store.Snapshot, service id.ID) (tasks []*controlv1.TaskView) {
	for t := range snap.TasksByService(service) {
		if t.Terminal() || t.Observed == taskstate.Running && t.Desired <= taskstate.Complete {
			continue
		}
		if v := display.Task(snap, t); mayRetry(v) {
			tasks = append(tasks, v)
		}
	}
	return tasks
}

// pullUpdate returns the message with the tasks whose progress may have changed, or nil if there are
// none. snap is the state that the caller has.
func pullUpdate(snap *store.Snapshot, service id.ID) *controlv1.WatchServiceResponse {
	tasks := pullingTasks(snap, service)
	if len(tasks) == 0 {
		return nil
	}
	return &controlv1.WatchServiceResponse{Index: snap.Index(), Now: now(snap), Tasks: tasks}
}
