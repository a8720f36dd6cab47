package nodes

import (
	"context"
	"errors"
	"io"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/control/lookup"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
)

// A statsWatcher has a stream to each node with one of the tasks, or to each ready one. One goroutine reads each stream,
// until its context ends.
type statsWatcher struct {
	open     func(context.Context, id.ID, dispatchv1.StreamKind, proto.Message) (Stream, error)
	request  *controlv1.WatchStatsRequest
	values   chan *controlv1.NodeStatsResponse
	failures chan nodeFailure
	running  sync.WaitGroup

	nodes map[id.ID]*watchedNode
	sent  *controlv1.StatsTargets // newest message of this kind
}

// A watchedNode is a node with its tasks. Only WatchStats itself uses the fields failure and
// retryAt.
type watchedNode struct {
	id      id.ID
	tasks   [][]byte
	stop    context.CancelFunc
	failure string    // empty while the node answers
	retryAt time.Time // set with failure
}

type nodeFailure struct {
	node *watchedNode
	err  error
}

// update starts and ends streams, so that each node sends the usage of its tasks.
func (w *statsWatcher) update(ctx context.Context, snap *store.Snapshot, tasks []*store.Task) {
	wanted := make(map[id.ID][][]byte)
	for n := range snap.Nodes() {
		if w.request.GetNodes() && lookup.IsReady(n) {
			wanted[id.Of(n.GetId())] = nil
		}
	}
	for _, t := range tasks {
		wanted[t.Node] = append(wanted[t.Node], t.ID.Bytes())
	}
	for x, n := range w.nodes {
		if own, stays := wanted[x]; !stays || !slices.EqualFunc(n.tasks, own, slices.Equal[[]byte]) || n.failure != "" && !time.Now().Before(n.retryAt) {
			n.stop()
			delete(w.nodes, x)
		}
	}
	for x, own := range wanted {
		if w.nodes[x] != nil {
			continue
		}
		n := &watchedNode{id: x, tasks: own}
		var reading context.Context
		reading, n.stop = context.WithCancel(ctx)
		w.nodes[x] = n
		w.running.Go(func() { w.read(reading, n) })
	}
}

// read reads the stream of a node and reports its error.
func (w *statsWatcher) read(ctx context.Context, n *watchedNode) {
	err := w.follow(ctx, n)
	select {
	case w.failures <- nodeFailure{n, err}:
	case <-ctx.Done():
	}
}

func (w *statsWatcher) follow(ctx context.Context, n *watchedNode) error {
	stream, err := w.open(ctx, n.id, dispatchv1.StreamKind_STREAM_KIND_STATS, &controlv1.NodeStatsRequest{
		Tasks: n.tasks, Interval: w.request.GetInterval(), Node: w.request.GetNodes(),
	})
	if err != nil {
		return err
	}
	defer stream.Close()
	for {
		m := &controlv1.NodeStatsResponse{}
		if err := stream.Recv(m); errors.Is(err, io.EOF) {
			return errNoStats
		} else if err != nil {
			return err
		}
		// A compromised node must not send values for the tasks of others.
		m.Tasks = slices.DeleteFunc(m.GetTasks(), func(u *controlv1.TaskUsage) bool {
			return !slices.ContainsFunc(n.tasks, func(t []byte) bool { return slices.Equal(t, u.GetTask()) })
		})
		if m.GetNode() != nil {
			m.Node.Node = n.id.Bytes()
		}
		select {
		case w.values <- m:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

var errNoStats = errors.New("the node has stopped sending")

// pass sends the values of the nodes and records their failures until tick fires. The list of tasks is long, so the caller
// sends it once for all failures.
func (w *statsWatcher) pass(ctx context.Context, tick <-chan time.Time, send func(*controlv1.WatchStatsResponse) error) error {
	for {
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case m := <-w.values:
			if err := send(&controlv1.WatchStatsResponse{Tasks: m.GetTasks(), Node: m.GetNode()}); err != nil {
				return err
			}
		case f := <-w.failures:
			f.node.failure, f.node.retryAt = f.err.Error(), time.Now().Add(statsRetry)
		case <-tick:
			return nil
		}
	}
}

// sendTargets sends the tasks and the nodes that do not answer, if they have changed.
func (w *statsWatcher) sendTargets(snap *store.Snapshot, tasks []*store.Task, send func(*controlv1.WatchStatsResponse) error) error {
	targets := &controlv1.StatsTargets{Failures: map[string]string{}}
	for _, t := range tasks {
		node := display.NodeNameOf(snap, t.Node)
		targets.Tasks = append(targets.Tasks, &controlv1.StatsTarget{Task: t.ID.Bytes(), Name: display.TaskName(snap, t), Node: node})
		if failure := w.nodes[t.Node].failure; failure != "" {
			targets.Failures[node] = rpc.OneLine(failure, display.MaxText)
		}
	}
	if proto.Equal(targets, w.sent) {
		return nil
	}
	w.sent = targets
	return send(&controlv1.WatchStatsResponse{Targets: targets})
}
