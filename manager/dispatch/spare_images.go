package dispatch

import (
	"context"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/imagekey"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/wait"
	"github.com/skep-project/skep/manager/store"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// After each plan of the spare images, a manager waits for sparePause, or sparePauseFactor times as long as the plan took. So
// the plans use at most 2 % of a CPU, and none while nothing changes. maxSparePause is for a process that was stopped during a plan.
const (
	sparePause       = time.Second
	sparePauseFactor = 50
	maxSparePause    = 30 * time.Second
)

// noSpares is the list of a node that does not keep spare images.
var noSpares = &dispatchv1.SpareImages{}

// spareLists contains the spare images of all nodes, as this manager has planned them. The zero value is ready to use.
type spareLists struct {
	mu sync.Mutex // guards the fields below
	// byNode is nil before the first plan. A list is replaced only if it differs, so that sessions can compare pointers.
	byNode map[id.ID]*dispatchv1.SpareImages
	// changed has a channel for each node whose session waits. It is closed when the list of the node changes.
	changed map[id.ID]chan struct{}
}

// get returns the list of a node, or nil before the first plan, and a channel that is closed when the list changes.
func (l *spareLists) get(node id.ID) (*dispatchv1.SpareImages, <-chan struct{}) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.changed == nil {
		l.changed = make(map[id.ID]chan struct{})
	}
	if l.changed[node] == nil {
		l.changed[node] = make(chan struct{})
	}
	if list := l.byNode[node]; list != nil || l.byNode == nil {
		return list, l.changed[node]
	}
	return noSpares, l.changed[node]
}

// set replaces all lists with those that were planned for snap.
func (l *spareLists) set(snap *store.Snapshot, planned map[id.ID]*dispatchv1.SpareImages) {
	l.mu.Lock()
	defer l.mu.Unlock()
	next := make(map[id.ID]*dispatchv1.SpareImages, len(planned))
	for node, list := range planned {
		if next[node] = list; proto.Equal(list, l.byNode[node]) {
			next[node] = l.byNode[node]
		}
	}
	for node, changed := range l.changed {
		if l.byNode == nil || next[node] != l.byNode[node] || snap.Node(node) == nil {
			close(changed)
			delete(l.changed, node)
		}
	}
	l.byNode = next
}

// updateSpareLists plans the spare images after each change until ctx ends. The plan depends only on the state, so each manager
// computes it for its own sessions, and it is not stored.
func (s *Server) updateSpareLists(ctx context.Context) error {
	changes := s.cfg.Store.Watch(store.Key{Kind: store.KindCluster}, store.Key{Kind: store.KindService}, store.Key{Kind: store.KindTask},
		store.Key{Kind: store.KindNode}, store.Key{Kind: store.KindTeam}, store.Key{Kind: store.KindVolume}, store.Key{Kind: store.KindClusterVolume})
	defer changes.Close()
	for {
		changes.Take()
		snap, began := s.cfg.Store.Snapshot(), time.Now()
		s.spares.set(snap, s.cfg.SpareImages(snap))
		wait.Sleep(ctx, min(max(sparePause, sparePauseFactor*time.Since(began)), maxSparePause))
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-changes.C():
		}
	}
}

// addSpareImages adds the list to resp, which may be nil, if the agent does not have it.
func (w *sessionWriter) addSpareImages(resp *dispatchv1.SessionResponse, list *dispatchv1.SpareImages) *dispatchv1.SessionResponse {
	if list == w.spares {
		return resp
	}
	if resp == nil {
		resp = &dispatchv1.SessionResponse{}
	}
	resp.SpareImages, w.spares = list, list
	return resp
}

// withLastInventory returns desc with the stored inventory of the node, if its agent has just started and has not listed the
// images yet. Otherwise each restart of a daemon would move the spare images of the node.
func withLastInventory(desc *modelv1.NodeDescription, n *modelv1.Node) *modelv1.NodeDescription {
	last := n.GetDescription().GetImages()
	if last == nil || desc.GetImages() != nil {
		return desc
	}
	desc = proto.CloneOf(desc)
	desc.Images = last
	return desc
}

// sanitizeInventory sorts the keys, and drops the keys and faults above the limits.
func sanitizeInventory(inv *modelv1.ImageInventory) *modelv1.ImageInventory {
	if inv == nil {
		return nil
	}
	out := &modelv1.ImageInventory{Keys: slices.Clone(inv.GetKeys()[:min(imagekey.MaxKeys, len(inv.GetKeys()))])}
	slices.Sort(out.GetKeys())
	for _, f := range inv.GetFaults()[:min(imagekey.MaxFaults, len(inv.GetFaults()))] {
		out.Faults = append(out.Faults, &modelv1.SpareImageFault{Key: f.GetKey(), Reason: rpc.OneLine(f.GetReason(), imagekey.MaxReason), NoRoom: f.GetNoRoom()})
	}
	return out
}
