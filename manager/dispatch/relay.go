package dispatch

import (
	"context"
	"errors"
	"io"
	"sync"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/store"
	cav1 "github.com/skep-project/skep/proto/skep/ca/v1"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
)

// Relay serves the relay connection of another manager. It returns an error if this
// manager does not lead.
func (s *Server) Relay(stream dispatchv1.Dispatch_RelayServer) error {
	ctx := stream.Context()
	caller, ok := rpc.FromContext(ctx)
	if !ok || caller.Node.IsZero() {
		return rpc.Errorf(errdefs.ErrPermissionDenied, "open relay: caller is not a node")
	}
	agg, _ := s.currentAggregator()
	if agg == nil {
		return rpc.Errorf(errdefs.ErrUnavailable, "open relay of manager %s: this manager is not the leader", caller.Node)
	}
	c, err := agg.connect(caller.Node)
	if err != nil {
		return rpc.Errorf(errdefs.ErrUnavailable, "open relay of manager %s: %v", caller.Node, err)
	}
	defer agg.disconnect(c)
	if err := stream.Send(&dispatchv1.RelayResponse{Hello: s.cfg.Hello()}); err != nil {
		return err
	}
	received := make(chan error, 1)
	go func() { received <- s.receiveRelay(stream, agg, c) }() // ends with the stream, after Relay returns
	var sent uint64
	for {
		if resp := c.nextResponse(sent); resp != nil {
			sent = resp.GetSequence()
			if err := stream.Send(resp); err != nil {
				return err
			}
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case err := <-received:
			if errors.Is(err, io.EOF) {
				return nil
			}
			return err
		case <-c.wake:
		}
		if agg.isClosed() {
			return rpc.Errorf(errdefs.ErrUnavailable, "relay of manager %s: this manager is no longer the leader", caller.Node)
		}
	}
}

func (s *Server) receiveRelay(stream dispatchv1.Dispatch_RelayServer, agg *aggregator, c *relayConn) error {
	for {
		req, err := stream.Recv()
		if err != nil {
			return err
		}
		if err := agg.handle(c, req); err != nil {
			return err
		}
	}
}

// managerList has the newest list of managers, which all sessions share.
type managerList struct {
	mu      sync.Mutex // guards the fields below
	list    *cav1.ManagerList
	changed chan struct{}
}

// get returns the list, or nil before there is one, and a channel that is closed when the
// list changes.
func (l *managerList) get() (*cav1.ManagerList, <-chan struct{}) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.list, l.changed
}

// set replaces the list if its managers differ.
func (l *managerList) set(list *cav1.ManagerList) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.list != nil && sameManagers(l.list, list) {
		return
	}
	l.list = list
	close(l.changed)
	l.changed = make(chan struct{})
}

// updateManagerList updates the list when members or their certificates change.
func (s *Server) updateManagerList(ctx context.Context) error {
	w := s.cfg.Store.Watch(store.Key{Kind: logv1.Kind_KIND_MEMBER},
		store.Key{Kind: logv1.Kind_KIND_NODE}, store.Key{Kind: logv1.Kind_KIND_CLUSTER})
	defer w.Close()
	for {
		w.Take() // the changes do not matter
		if snap := s.cfg.Store.Snapshot(); snap.Cluster() != nil {
			s.managers.set(s.cfg.Managers(snap))
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-w.C():
		}
	}
}

// sameManagers reports whether two lists have the same managers. It ignores their
// indexes.
func sameManagers(a, b *cav1.ManagerList) bool {
	if string(a.GetHistory()) != string(b.GetHistory()) || len(a.GetManagers()) != len(b.GetManagers()) {
		return false
	}
	for i, m := range a.GetManagers() {
		n := b.GetManagers()[i]
		if string(m.GetNode()) != string(n.GetNode()) || m.GetAddress() != n.GetAddress() || len(m.GetKeys()) != len(n.GetKeys()) {
			return false
		}
		for k := range m.GetKeys() {
			if string(m.GetKeys()[k]) != string(n.GetKeys()[k]) {
				return false
			}
		}
	}
	return true
}
