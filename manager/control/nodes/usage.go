package nodes

import (
	"context"
	"sync"
	"time"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/control/lookup"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
)

const (
	// usageNodes limits how many nodes a request asks for the usage of tasks, all at the same time. The tasks of further
	// nodes have no usage.
	usageNodes = 64
	// usageTimeout limits the wait for the nodes. The tasks of a slower node have no usage.
	usageTimeout = time.Second
)

// Usage contains the answers of nodes about what their tasks use.
type Usage struct {
	byTask map[id.ID]*controlv1.TaskUsage
	late   map[id.ID]bool
}

// Of returns what a task uses, or nil if its node has not said so.
func (u Usage) Of(task id.ID) *controlv1.TaskUsage { return u.byTask[task] }

// IsLate reports whether a node was asked and has not answered in time.
func (u Usage) IsLate(node id.ID) bool { return u.late[node] }

// Usage asks the ready nodes once for what those of the tasks use that have a container.
func (s *Server) Usage(ctx context.Context, snap *store.Snapshot, tasks []*store.Task) Usage {
	if s.cfg.CallNode == nil {
		return Usage{}
	}
	byNode := map[id.ID][][]byte{}
	for _, t := range tasks {
		hasContainer := t.Observed == taskstate.Starting || t.Observed == taskstate.Running
		hasRoom := byNode[t.Node] != nil || len(byNode) < usageNodes
		if hasContainer && hasRoom && lookup.IsReady(snap.Node(t.Node)) {
			byNode[t.Node] = append(byNode[t.Node], t.ID.Bytes())
		}
	}
	ctx, stop := context.WithTimeout(ctx, usageTimeout)
	defer stop()
	found := Usage{map[id.ID]*controlv1.TaskUsage{}, map[id.ID]bool{}}
	var mu sync.Mutex // guards found
	var asked sync.WaitGroup
	for node, ids := range byNode {
		asked.Go(func() {
			answer := &controlv1.NodeStatsResponse{} // the first one of the stream, which the node sends at once
			err := s.cfg.CallNode(ctx, node, dispatchv1.StreamKind_STREAM_KIND_STATS, &controlv1.NodeStatsRequest{Tasks: ids}, answer)
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				found.late[node] = ctx.Err() != nil
				return
			}
			for _, u := range answer.GetTasks() {
				if t := snap.Task(id.Of(u.GetTask())); t != nil && t.Node == node { // the node can be compromised
					found.byTask[t.ID] = u
				}
			}
		})
	}
	asked.Wait()
	return found
}
