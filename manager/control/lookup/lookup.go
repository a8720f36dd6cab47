// Package lookup finds the objects that a request names, in a snapshot: by id, name or the beginning of an id, or by the
// values of a filter. Service, Node and RunningTask return one object, or an error that is ready for the caller.
// Matches does the same for other kinds.
//
// It changes nothing and checks no permissions. Package display names the objects.
//
// Invariant: a lookup never chooses among several matches, because the caller may delete the object.
package lookup

import (
	"context"
	"slices"
	"strconv"
	"strings"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// Self is the reference to the node that the client called. A node cannot get this name.
const Self = "self"

// Matches collects the objects that match a reference. A match by complete id wins over one
// by name, and that over one by id prefix. Several matches of the best kind make the
// reference ambiguous.
type Matches[T Object] struct {
	byID, byName, byPrefix []T
}

// Add adds obj, which has the id x and the names, if it matches ref.
func (m *Matches[T]) Add(obj T, x id.ID, ref string, names ...string) {
	digits := x.String()
	switch {
	case digits == ref:
		m.byID = append(m.byID, obj)
	case strings.HasPrefix(digits, ref):
		m.byPrefix = append(m.byPrefix, obj)
	}
	for _, name := range names {
		if name == ref {
			m.byName = append(m.byName, obj)
			return
		}
	}
}

// Single returns the object to which ref refers, or an error if there is none or ref is ambiguous.
func (m *Matches[T]) Single(snap *store.Snapshot, kind, ref string) (T, error) {
	for _, all := range [][]T{m.byID, m.byName, m.byPrefix} {
		switch len(all) {
		case 0:
			continue
		case 1:
			return all[0], nil
		}
		var none T
		return none, Ambiguous(snap, kind, ref, all)
	}
	var none T
	return none, NotFound(kind, ref)
}

// NotFound returns the error for an object that does not exist, with the command that lists those that do.
func NotFound(kind, ref string) error {
	list := "ctl " + kind + " ls"
	if kind == "token" {
		list = "ctl swarm token ls"
	}
	return rpc.Refuse(rpc.Errorf(errdefs.ErrNotFound, "%s %s not found", kind, ref), strconv.Quote(list)+" lists them")
}

// Node returns the node to which ref refers. own is the node of this manager.
func Node(ctx context.Context, snap *store.Snapshot, own id.ID, ref string) (*modelv1.Node, error) {
	if ref == "" {
		return nil, rpc.Errorf(errdefs.ErrInvalidArgument, "a node must be named")
	}
	if ref == Self {
		called := own
		if caller, _ := rpc.FromContext(ctx); !caller.ForwardedBy.IsZero() {
			called = caller.ForwardedBy // changes run on the leader
		}
		if n := snap.Node(called); n != nil {
			return n, nil
		}
	}
	return matchNodes(snap, ref).Single(snap, "node", ref)
}

// LiveNode is Node for a request that the node must answer. Of several nodes with one name, it returns the only one that
// is not down, because a host that joins again leaves its former record behind.
func LiveNode(ctx context.Context, snap *store.Snapshot, own id.ID, ref string) (*modelv1.Node, error) {
	n, err := Node(ctx, snap, own, ref)
	if err == nil || ref == "" {
		return n, err
	}
	if live := LiveNodesNamed(snap, ref); len(live) == 1 {
		return live[0], nil
	}
	return nil, err
}

// LiveNodesNamed returns the nodes with a name or host name that are not down.
func LiveNodesNamed(snap *store.Snapshot, name string) []*modelv1.Node {
	return slices.DeleteFunc(matchNodes(snap, name).byName, IsDown)
}

func matchNodes(snap *store.Snapshot, ref string) *Matches[*modelv1.Node] {
	f := &Matches[*modelv1.Node]{}
	for n := range snap.Nodes() {
		f.Add(n, id.Of(n.GetId()), ref, n.GetSpec().GetName(), n.GetDescription().GetHostname())
	}
	return f
}

// IsDown reports whether a node is lost or has left. n may be nil.
func IsDown(n *modelv1.Node) bool {
	return n.GetStatus().GetState() == modelv1.NodeState_NODE_STATE_DOWN
}

// Service returns the service to which ref refers.
func Service(snap *store.Snapshot, ref string) (*modelv1.Service, error) {
	if ref == "" {
		return nil, rpc.Errorf(errdefs.ErrInvalidArgument, "a service must be named")
	}
	if x, err := id.Parse(ref); err == nil {
		if svc := snap.Service(x); svc != nil {
			return svc, nil
		}
	}
	if x, held := snap.Holder(store.ClaimServiceName, ref); held {
		return snap.Service(x), nil
	}
	if svc := snap.ServiceByName(ref); svc != nil { // a service that is being removed has no claim
		return svc, nil
	}
	var f Matches[*modelv1.Service]
	for svc := range snap.Services() {
		f.Add(svc, id.Of(svc.GetId()), ref)
	}
	return f.Single(snap, "service", ref)
}

// IsReady reports whether the managers have contact with a node. n may be nil.
func IsReady(n *modelv1.Node) bool {
	return n.GetStatus().GetState() == modelv1.NodeState_NODE_STATE_READY
}
