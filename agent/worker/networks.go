package worker

import (
	"context"
	"log/slog"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/containerspec"
	"github.com/skep-project/skep/internal/id"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	journalv1 "github.com/skep-project/skep/proto/skep/journal/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// networksDelay is the time between a change of the network state and the write to the journal.
// The write contains all changes in that time. A change of the floating addresses ends the delay,
// because a restarted daemon takes and releases them according to the copy.
const networksDelay = 5 * time.Second

// nodeNetworks is the network state of the node. The journal has a copy for a start without a
// manager, but no message waits for its write: the next complete set contains the state again.
type nodeNetworks struct {
	state *dispatchv1.NetworkState // nil: not known
	// history and index are those of the assignments that the state belongs to.
	history id.ID
	index   uint64
}

// applyNetworks applies a changed network state. The caller calls it before it applies the tasks of
// the same message.
func (w *Worker) applyNetworks(n nodeNetworks) {
	w.mu.Lock()
	old := w.networks.state
	w.setNetworks(n)
	w.mu.Unlock()
	if w.cfg.OnNetworks != nil {
		w.cfg.OnNetworks(n.state, n.index)
	}
	if !slices.EqualFunc(floatingOf(old), floatingOf(n.state), func(a, b *dispatchv1.FloatingAddress) bool { return proto.Equal(a, b) }) {
		w.SaveNetworks()
	}
	notify(w.networksChanged)
}

// setNetworks sets the network state, and passes its published ports to the runners. The caller holds w.mu.
func (w *Worker) setNetworks(n nodeNetworks) {
	w.networks, w.published = n, make(map[id.ID][]*modelv1.PublishedPort)
	for _, svc := range n.state.GetServices() {
		if service, err := id.FromBytes(svc.GetId()); err == nil && len(svc.GetPorts())+len(svc.GetLimitedPorts()) > 0 {
			w.published[service] = slices.Concat(svc.GetPorts(), svc.GetLimitedPorts())
		}
	}
	for _, r := range w.runners {
		w.watchPorts(r)
	}
}

// watchPorts tells the runner of a task without a probe which of its ports are published. The caller holds w.mu.
func (w *Worker) watchPorts(r *running) {
	if !containerspec.HasProbe(r.spec.Template) {
		r.runner.WatchPorts(containerspec.WatchedPorts(w.published[r.spec.Service], r.spec.Template))
	}
}

// SaveNetworks ends the delay before the network state is written to the journal. It does not wait for the write.
func (w *Worker) SaveNetworks() { notify(w.networksUrgent) }

func floatingOf(s *dispatchv1.NetworkState) []*dispatchv1.FloatingAddress {
	return s.GetDataPath().GetFloatingAddresses()
}

// restoreNetworks sets the network state from the journal's copy, after the tasks. It ignores a copy
// of another history. The copy can have a higher index than the journal's head: then the messages in
// between changed no task.
func (w *Worker) restoreNetworks(copied *journalv1.Networks) error {
	history, err := id.FromBytes(copied.GetHistory())
	if err != nil {
		return err
	}
	if copied.GetState() != nil && history == w.history {
		w.index = max(w.index, copied.GetIndex())
		w.setNetworks(nodeNetworks{state: copied.GetState(), history: history, index: copied.GetIndex()})
		w.journaled = w.networks.state
	}
	return nil
}

// journalNetworks writes changes of the network state to the journal until ctx ends.
func (w *Worker) journalNetworks(ctx context.Context) {
	for ctx.Err() == nil {
		select {
		case <-ctx.Done():
		case <-w.networksChanged:
			select {
			case <-ctx.Done():
			case <-w.networksUrgent:
			case <-time.After(networksDelay):
			}
		}
		b := w.queueNetworks(ctx)
		if ctx.Err() == nil { // otherwise closing the journal writes the queue
			w.commit(b)
		}
	}
}

// queueNetworks queues the network state, unless the journal has it already.
func (w *Worker) queueNetworks(ctx context.Context) *batch {
	w.mu.Lock()
	n := w.networks
	w.mu.Unlock()
	if n.state == w.journaled || !hasNetworks(n.state) && !hasNetworks(w.journaled) {
		return w.journal.queue()
	}
	w.journaled = n.state
	r, err := row(tableFacts, factNetworks, &journalv1.Networks{History: n.history.Bytes(), Index: n.index, State: n.state})
	if err != nil {
		w.cfg.Log.LogAttrs(ctx, slog.LevelError, "encoding the network state for the journal failed, skipping it", slog.Any("err", err))
		return w.journal.queue()
	}
	return w.journal.queue(r)
}

// hasNetworks reports whether a node with the state has a network, a published port or a floating address.
func hasNetworks(s *dispatchv1.NetworkState) bool {
	return len(s.GetNetworks())+len(s.GetServices())+len(floatingOf(s)) > 0
}
