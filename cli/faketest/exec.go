package faketest

import (
	"google.golang.org/grpc"

	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// A ProgramStream connects a program with its client.
type ProgramStream = grpc.BidiStreamingServer[controlv1.ExecRequest, controlv1.ExecResponse]

// Exec implements the Control service.
func (s *Swarm) Exec(client ProgramStream) error {
	first, err := client.Recv()
	if err != nil {
		return err
	}
	s.mu.Lock()
	err = s.recordCall("Exec")
	program := s.Program
	s.mu.Unlock()
	if err != nil {
		return err
	}
	return program(first.GetStart(), client)
}
