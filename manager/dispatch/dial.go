package dispatch

import (
	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
)

// maxDials limits the requests for streams that wait to be sent to one agent or manager. Later
// ones are dropped, and the manager that wants the stream repeats its request.
const maxDials = 256

// SendDial sends a request for a stream through this manager's session with the node. It returns
// false if there is none. It does not wait for the agent.
func (s *Server) SendDial(r *dispatchv1.DialRequest) bool { return s.sessions.sendDial(r) }

func (s *sessions) sendDial(r *dispatchv1.DialRequest) bool {
	node, err := id.FromBytes(r.GetNode())
	if err != nil {
		return false
	}
	s.mu.Lock()
	sess := s.byNode[node]
	s.mu.Unlock()
	if sess == nil {
		return false
	}
	sess.mu.Lock()
	defer sess.mu.Unlock()
	sess.dials = appendDial(sess.dials, r)
	notify(sess.wake)
	return true
}

// ForwardDial sends a request for a stream to the manager that has the newest session of the node.
// It returns an Unavailable error if no manager has one now, or if this manager does not lead.
func (s *Server) ForwardDial(r *dispatchv1.DialRequest) error {
	agg, _ := s.currentAggregator()
	if agg == nil {
		if level := s.cfg.Store.Snapshot().FeatureLevel(); level < featurelevel.Floor {
			return rpc.Errorf(errdefs.ErrUnavailable, `the managers serve no node while the swarm is at feature level %d; see "ctl info"`, level)
		}
		return rpc.Errorf(errdefs.ErrUnavailable, "this manager is not the leader")
	}
	return agg.forwardDial(r)
}

func (agg *aggregator) forwardDial(r *dispatchv1.DialRequest) error {
	node, err := id.FromBytes(r.GetNode())
	if err != nil {
		return rpc.Errorf(errdefs.ErrInvalidArgument, "request stream: node: %v", err)
	}
	agg.mu.Lock()
	c := agg.bySession[node]
	agg.mu.Unlock()
	if c == nil {
		return rpc.Errorf(errdefs.ErrUnavailable, "it has no session with a manager")
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.dials = appendDial(c.dials, r)
	notify(c.wake)
	return nil
}

// appendDial appends r unless the list is full.
func appendDial(list []*dispatchv1.DialRequest, r *dispatchv1.DialRequest) []*dispatchv1.DialRequest {
	if len(list) >= maxDials {
		return list
	}
	return append(list, r)
}
