package faketest

import (
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// ReadServiceLogs implements the Control service. It sends the next of LogMessages until one of
// them is nil, or all of them, and then ends with the next error of Fail.
func (s *Swarm) ReadServiceLogs(q *controlv1.ReadServiceLogsRequest, stream grpc.ServerStreamingServer[controlv1.ReadServiceLogsResponse]) error {
	s.mu.Lock()
	s.LogRequests = append(s.LogRequests, proto.CloneOf(q))
	err := s.recordCall("ReadServiceLogs")
	var messages []*controlv1.ReadServiceLogsResponse
	for len(s.LogMessages) > 0 {
		m := s.LogMessages[0]
		if s.LogMessages = s.LogMessages[1:]; m == nil {
			break
		}
		messages = append(messages, m)
	}
	s.mu.Unlock()
	for _, m := range messages {
		if err := stream.Send(m); err != nil {
			return err
		}
	}
	return err
}
