package nodes

import (
	"context"
	"errors"
	"io"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
)

// TestValuesDoNotRebuildTheTaskList checks that the watcher passes all values of the nodes on before it
// looks at the tasks again, which is slow in a large swarm.
func TestValuesDoNotRebuildTheTaskList(t *testing.T) {
	t.Parallel()
	const values = 5
	w := &statsWatcher{values: make(chan *controlv1.NodeStatsResponse, values)}
	tick, sent := make(chan time.Time, 1), 0
	send := func(*controlv1.WatchStatsResponse) error {
		if sent++; sent%values == 0 {
			tick <- time.Time{}
		}
		return nil
	}
	for range values {
		w.values <- &controlv1.NodeStatsResponse{}
	}
	if err := w.pass(t.Context(), tick, send); err != nil || sent != values {
		t.Errorf("the tasks are read again after %d values, %v; want after the tick, with %d", sent, err, values)
	}
	w.failures = make(chan nodeFailure)
	nodes := []*watchedNode{{}, {}}
	go func() {
		for _, n := range nodes {
			w.failures <- nodeFailure{n, errors.New("it is down")}
		}
		tick <- time.Time{}
	}()
	if err := w.pass(t.Context(), tick, send); err != nil || nodes[1].failure != "it is down" || nodes[1].retryAt.IsZero() {
		t.Errorf("after two failures: %v, node %+v; want the reason of the second, and the time of its next attempt", err, nodes[1])
	}
}

// oneValue is the stream of a node that sends the usage of its host once, in the name of another node.
type oneValue struct {
	Stream
	done <-chan struct{}
	sent bool
}

func (*oneValue) Close() {}

func (o *oneValue) Recv(m any) error {
	if o.sent {
		<-o.done
		return io.EOF
	}
	o.sent = true
	proto.Merge(m.(proto.Message), &controlv1.NodeStatsResponse{Node: &controlv1.NodeUsage{Node: num(99).Bytes(), Memory: 7}})
	return nil
}

func TestEachReadyNodeIsAskedForItsHostAndSpeaksOnlyForItself(t *testing.T) {
	t.Parallel()
	world := newWorld(t, 2)
	world.MarkDown(2, 1)
	w := &statsWatcher{
		request: &controlv1.WatchStatsRequest{Nodes: true, Interval: int64(time.Minute)},
		values:  make(chan *controlv1.NodeStatsResponse), nodes: map[id.ID]*watchedNode{},
		open: func(ctx context.Context, _ id.ID, _ dispatchv1.StreamKind, req proto.Message) (Stream, error) {
			if want := (&controlv1.NodeStatsRequest{Node: true, Interval: int64(time.Minute)}); !proto.Equal(req, want) {
				t.Errorf("got the request %v, want %v", req, want)
			}
			return &oneValue{done: ctx.Done()}, nil
		},
	}
	w.update(t.Context(), world.snapshot(), nil)
	if got := (<-w.values).GetNode(); len(w.nodes) != 1 || id.Of(got.GetNode()) != num(1) || got.GetMemory() != 7 {
		t.Errorf("got %v from %d nodes, want the value of dev01 only", got, len(w.nodes))
	}
	world.MarkDown(1, 1)
	w.update(t.Context(), world.snapshot(), nil)
	w.running.Wait() // the stream of a node that is down ends
}
