package stats

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/skep-project/skep/internal/meter"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
)

// gauge is a number that can rise and fall.
type gauge struct{ n atomic.Int64 }

func (g *gauge) set(n int)    { g.n.Store(int64(n)) }
func (g *gauge) value() int64 { return g.n.Load() }

// sessions has the counters of the nodes' sessions.
type sessions struct {
	open        gauge
	heartbeats  meter.Counter
	reports     meter.Counter
	messages    meter.Counter
	assignments meter.Counter
	confirmed   meter.DurationHistogram // from a heartbeat's arrival to its confirmation
}

// Dispatch returns next with its sessions counted.
func (c *Counters) Dispatch(next dispatchv1.DispatchServer) dispatchv1.DispatchServer {
	return dispatch{DispatchServer: next, counters: c}
}

type dispatch struct {
	dispatchv1.DispatchServer
	counters *Counters
}

// Session forwards a session and counts it while it is open.
func (d dispatch) Session(stream dispatchv1.Dispatch_SessionServer) error {
	s := &d.counters.sessions
	s.open.n.Add(1)
	defer s.open.n.Add(-1)
	return d.DispatchServer.Session(&session{Dispatch_SessionServer: stream, count: s})
}

// session counts the messages of one node's stream.
type session struct {
	dispatchv1.Dispatch_SessionServer
	count *sessions

	mu          sync.Mutex // guards the fields below
	heartbeat   uint64     // the heartbeat whose confirmation is measured; 0 without one
	heartbeatAt time.Time
}

// Recv returns the node's next message.
func (s *session) Recv() (*dispatchv1.SessionRequest, error) {
	req, err := s.Dispatch_SessionServer.Recv()
	if err != nil {
		return req, err
	}
	if req.GetHeartbeat() > 0 {
		s.count.heartbeats.Inc()
		s.mu.Lock()
		if s.heartbeat == 0 {
			s.heartbeat, s.heartbeatAt = req.GetHeartbeat(), time.Now()
		}
		s.mu.Unlock()
	}
	s.count.reports.Add(len(req.GetReports().GetReports()))
	return req, nil
}

// Send sends resp to the node.
func (s *session) Send(resp *dispatchv1.SessionResponse) error {
	if err := s.Dispatch_SessionServer.Send(resp); err != nil {
		return err
	}
	s.count.messages.Inc()
	s.count.assignments.Add(len(resp.GetAssignments().GetPut()) + len(resp.GetAssignments().GetDrop()))
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.heartbeat > 0 && resp.GetHeartbeat() >= s.heartbeat {
		s.count.confirmed.Since(s.heartbeatAt)
		s.heartbeat = 0
	}
	return nil
}
