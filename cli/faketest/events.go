package faketest

import (
	"google.golang.org/grpc"

	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// WatchEvents implements the Control service. It sends the messages in Told after the
// requested index and ends. An error in Fail replaces the last message.
func (s *Swarm) WatchEvents(q *controlv1.WatchEventsRequest, stream grpc.ServerStreamingServer[controlv1.WatchEventsResponse]) error {
	s.mu.Lock()
	var tell []*controlv1.WatchEventsResponse
	for _, m := range s.EventMessages {
		if m.GetIndex() > q.GetAfter() {
			tell = append(tell, m)
		}
	}
	s.EventRequests = append(s.EventRequests, q)
	err := s.recordCall("WatchEvents")
	s.mu.Unlock()
	if err != nil && len(tell) > 0 {
		tell = tell[:len(tell)-1]
	}
	for _, m := range tell {
		if err := stream.Send(m); err != nil {
			return err
		}
	}
	return err
}
