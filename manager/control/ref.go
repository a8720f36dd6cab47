package control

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

// self is the reference to the node that the client called. A node cannot get this name.
const self = "self"

// refMatches collects the objects that match a reference. A match by complete id wins over one
// by name, and that over one by id prefix. Several matches of the best kind make the
// reference ambiguous.
type refMatches[T any] struct {
	byID, byName, byPrefix []T
}

func (f *refMatches[T]) addIfMatch(obj T, x id.ID, ref string, names ...string) {
	digits := x.String()
	switch {
	case digits == ref:
		f.byID = append(f.byID, obj)
	case strings.HasPrefix(digits, ref):
		f.byPrefix = append(f.byPrefix, obj)
	}
	for _, name := range names {
		if name == ref {
			f.byName = append(f.byName, obj)
			return
		}
	}
}

// single returns the object to which ref refers, or an error if there is none or ref is
// ambiguous. It never chooses among several matches, because the caller may delete the object.
func (f *refMatches[T]) single(kind, ref string, describe func(T) string) (T, error) {
	for _, all := range [][]T{f.byID, f.byName, f.byPrefix} {
		switch len(all) {
		case 0:
			continue
		case 1:
			return all[0], nil
		}
		var none T
		return none, ambiguous(kind, ref, all, describe)
	}
	var none T
	return none, notFound(kind, ref)
}

// notFound returns the error for an object that does not exist, with the command that lists those that do.
func notFound(kind, ref string) error {
	list := "ctl " + kind + " ls"
	if kind == "token" {
		list = "ctl swarm token ls"
	}
	return rpc.Refuse(rpc.Errorf(errdefs.ErrNotFound, "%s %s not found", kind, ref), strconv.Quote(list)+" lists them")
}

// node returns the node to which ref refers.
func (s *Server) node(ctx context.Context, snap *store.Snapshot, ref string) (*modelv1.Node, error) {
	if ref == "" {
		return nil, rpc.Errorf(errdefs.ErrInvalidArgument, "a node must be named")
	}
	if ref == self {
		called := s.cfg.Self
		if caller, _ := rpc.FromContext(ctx); !caller.ForwardedBy.IsZero() {
			called = caller.ForwardedBy // changes run on the leader
		}
		if n := snap.Node(called); n != nil {
			return n, nil
		}
	}
	return matchNodes(snap, ref).single("node", ref, describeNode)
}

// liveNode is node for a request that the node must answer. Of several nodes with one name, it returns the only one that
// is not down, because a host that joins again leaves its former record behind.
func (s *Server) liveNode(ctx context.Context, snap *store.Snapshot, ref string) (*modelv1.Node, error) {
	n, err := s.node(ctx, snap, ref)
	if err == nil || ref == "" {
		return n, err
	}
	if live := slices.DeleteFunc(matchNodes(snap, ref).byName, isDown); len(live) == 1 {
		return live[0], nil
	}
	return nil, err
}

func matchNodes(snap *store.Snapshot, ref string) *refMatches[*modelv1.Node] {
	f := &refMatches[*modelv1.Node]{}
	for n := range snap.Nodes() {
		f.addIfMatch(n, idOf(n.GetId()), ref, n.GetSpec().GetName(), n.GetDescription().GetHostname())
	}
	return f
}

func isDown(n *modelv1.Node) bool {
	return n.GetStatus().GetState() == modelv1.NodeState_NODE_STATE_DOWN
}

// service returns the service to which ref refers.
func service(snap *store.Snapshot, ref string) (*modelv1.Service, error) {
	if ref == "" {
		return nil, rpc.Errorf(errdefs.ErrInvalidArgument, "a service must be named")
	}
	if x, err := id.Parse(ref); err == nil {
		if v := snap.Service(x); v != nil {
			return v, nil
		}
	}
	if x, held := snap.Holder(store.ClaimServiceName, ref); held {
		return snap.Service(x), nil
	}
	if v := snap.ServiceByName(ref); v != nil { // a service that is being removed has no claim
		return v, nil
	}
	var f refMatches[*modelv1.Service]
	for v := range snap.Services() {
		f.addIfMatch(v, idOf(v.GetId()), ref)
	}
	return f.single("service", ref, describeService)
}

// nodeName returns the name, the host name or the id of a node.
func nodeName(n *modelv1.Node) string {
	switch {
	case n.GetSpec().GetName() != "":
		return n.GetSpec().GetName()
	case n.GetDescription().GetHostname() != "":
		return n.GetDescription().GetHostname()
	}
	return idOf(n.GetId()).String()
}
