package nodes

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
	// pullInterval is the interval at which a watch asks the nodes.
	pullInterval = 2 * time.Second
	// maxRetryReason limits why a node retries a step, in bytes. The rest is cut off.
	maxRetryReason = 1200
)

// A Progress contains the progress of image pulls on several nodes, and why they retry steps of tasks.
type Progress struct {
	images  map[nodeImage]*modelv1.PullProgress
	retries map[nodeTask]string
}

type nodeTask struct{ node, task id.ID }

type nodeImage struct {
	node  id.ID
	image string
}

// Image returns the progress of a node that pulls an image, or nil.
func (p Progress) Image(node id.ID, image string) *modelv1.PullProgress {
	return p.images[nodeImage{node, image}]
}

// IsPulling reports whether a node pulls an image.
func (p Progress) IsPulling() bool { return len(p.images) > 0 }

// Retry returns why a node retries a step of a task, or "".
func (p Progress) Retry(node, task id.ID) string { return p.retries[nodeTask{node, task}] }

// AddTo adds the progress to the tasks whose images are being pulled, and the reason to those with a retried step.
func (p Progress) AddTo(tasks []*controlv1.TaskView) {
	for _, v := range tasks {
		node := id.Of(v.GetTask().GetNode())
		if mayPull(v) {
			v.Pull = p.images[nodeImage{node, v.GetImage()}]
		}
		if reason := p.retries[nodeTask{node, id.Of(v.GetTask().GetId())}]; reason != "" && mayRetry(v) {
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

// Pulls asks the nodes of tasks for the images that they are pulling and the steps that they retry. Nodes that do
// not answer are missing in the result.
func (s *Server) Pulls(ctx context.Context, tasks []*controlv1.TaskView) Progress {
	var nodes []id.ID
	for _, v := range tasks {
		if node := id.Of(v.GetTask().GetNode()); mayRetry(v) && len(nodes) < pullNodes && !slices.Contains(nodes, node) {
			nodes = append(nodes, node)
		}
	}
	if s.cfg.CallNode == nil || len(nodes) == 0 {
		return Progress{}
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
func progressOf(nodes []id.ID, answers []*dispatchv1.ListPullsResponse) Progress {
	found := Progress{images: map[nodeImage]*modelv1.PullProgress{}, retries: map[nodeTask]string{}}
	for i, node := range nodes {
		for _, p := range answers[i].GetPulls() {
			if p.GetProgress().GetTotal() > 0 { // the node can be compromised
				found.images[nodeImage{node, p.GetImage()}] = p.GetProgress()
			}
		}
		for _, r := range answers[i].GetRetries() {
			found.retries[nodeTask{node, id.Of(r.GetTask())}] = rpc.OneLine(r.GetReason(), maxRetryReason)
		}
	}
	return found
}

// WatchPulls sends the progress of the image pulls of services until the caller calls stop, but nothing while no task can pull.
func (s *Server) WatchPulls(ctx context.Context, to chan<- Progress, services ...id.ID) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	running.Go(func() { s.sendPulls(ctx, services, to) })
	return func() { cancel(); running.Wait() }
}

// sendPulls is the loop of WatchPulls. It runs until ctx ends.
func (s *Server) sendPulls(ctx context.Context, services []id.ID, to chan<- Progress) {
	tick := time.NewTicker(pullInterval)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		var tasks []*controlv1.TaskView
		for _, service := range services {
			tasks = append(tasks, PullingTasks(s.snapshot(), service)...)
		}
		if len(tasks) == 0 {
			continue
		}
		select {
		case to <- s.Pulls(ctx, tasks):
		case <-ctx.Done():
			return
		}
	}
}

// PullingTasks returns the tasks of a service whose images may be pulled now.
func PullingTasks(snap *store.Snapshot, service id.ID) (tasks []*controlv1.TaskView) {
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
