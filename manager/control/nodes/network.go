package nodes

import (
	"context"
	"strconv"
	"strings"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/control/lookup"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
)

// nodeCheckTimeout limits the wait for a node, so that "ctl node inspect" stays quick. A check that
// sends pings to a dead host takes about two seconds.
const nodeCheckTimeout = 4 * time.Second

// CheckNodeNetwork returns what a node itself finds out about its container network.
func (s *Server) CheckNodeNetwork(ctx context.Context, msg *controlv1.CheckNodeNetworkRequest) (*controlv1.CheckNodeNetworkResponse, error) {
	if s.cfg.CallNode == nil {
		return nil, rpc.Errorf(errdefs.ErrNotImplemented, "this manager cannot ask nodes")
	}
	snap := s.snapshot()
	node, req, err := s.networkCheck(ctx, snap, msg)
	if err != nil {
		return nil, err
	}
	ctx, stop := context.WithTimeout(ctx, nodeCheckTimeout)
	defer stop()
	resp := &controlv1.CheckNodeNetworkResponse{Network: &localv1.CheckNetworkResponse{}, NodeNames: map[uint32]string{}}
	if err := s.cfg.CallNode(ctx, node, dispatchv1.StreamKind_STREAM_KIND_CHECK_NETWORK, req, resp.GetNetwork()); err != nil {
		return nil, err
	}
	sanitizeNetwork(resp.GetNetwork())
	for _, l := range resp.GetNetwork().GetLinks() {
		if name := req.GetNodeNames()[l.GetNode()]; name != "" {
			resp.NodeNames[l.GetNode()] = name
		}
	}
	return resp, nil
}

// sanitizeNetwork makes the texts of a node's answer printable, because it can be compromised.
func sanitizeNetwork(n *localv1.CheckNetworkResponse) {
	for _, texts := range [][]string{n.GetFaults(), n.GetUnchecked()} {
		for i, text := range texts {
			texts[i] = rpc.OneLine(text, display.MaxText)
		}
	}
	for _, l := range n.GetLinks() {
		l.Address = rpc.OneLine(l.GetAddress(), display.MaxText)
	}
}

// networkCheck returns the node that msg concerns and the request for it.
func (s *Server) networkCheck(ctx context.Context, snap *store.Snapshot, msg *controlv1.CheckNodeNetworkRequest) (id.ID, *localv1.CheckNetworkRequest, error) {
	req := &localv1.CheckNetworkRequest{To: msg.GetTo(), NodeNames: map[uint32]string{}}
	for n := range snap.Nodes() {
		if n.GetNumber() == 0 {
			continue
		}
		req.NodeNames[n.GetNumber()] = display.NodeName(n)
		if lookup.IsDown(n) {
			req.DownNodes = append(req.DownNodes, n.GetNumber())
		}
	}
	if (msg.GetFrom() == "") != (msg.GetTo() == "") || (msg.GetFrom() == "") == (msg.GetRef() == "") {
		return id.ID{}, nil, rpc.Errorf(errdefs.ErrInvalidArgument, "check network: want a node, or both a task and a destination")
	}
	if msg.GetFrom() == "" {
		n, err := lookup.LiveNode(ctx, snap, s.cfg.Self, msg.GetRef())
		return id.Of(n.GetId()), req, err
	}
	t := connectedTask(snap, msg.GetFrom())
	if t == nil {
		return id.ID{}, nil, rpc.Refuse(rpc.Errorf(errdefs.ErrNotFound, "no task %.100q with a network runs", msg.GetFrom()), `"ctl service ps SERVICE" lists the tasks of a service`)
	}
	req.From = t.ID.String()
	return t.Node, req, nil
}

// connectedTask returns the task with a network that ref names: "service.slot", a service, or the
// beginning of an id. It prefers names to ids and running tasks to others. It returns nil if there
// is none.
func connectedTask(snap *store.Snapshot, ref string) (best *store.Task) {
	rank := func(t *store.Task) int {
		service := snap.Service(t.Service).GetSpec().GetName()
		named := ref == service || t.Slot != 0 && ref == service+"."+strconv.FormatUint(t.Slot, 10)
		switch running := t.Available() && !lookup.IsDown(snap.Node(t.Node)); {
		case t.Terminal() || t.Node.IsZero() || len(t.Attachments) == 0:
			return 0
		case named && running:
			return 4
		case named:
			return 3
		case !strings.HasPrefix(t.ID.String(), ref):
			return 0
		case running:
			return 2
		}
		return 1
	}
	highest := 0
	for t := range snap.Tasks() {
		if r := rank(t); r > highest {
			best, highest = t, r
		}
	}
	return best
}
