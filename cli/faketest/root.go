package faketest

import (
	"bytes"
	"context"
	"encoding/pem"

	"github.com/containerd/errdefs"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// A RootStates contains the successive states of the fake's root CA in Views. The last one
// remains.
type RootStates struct {
	Views []*controlv1.RootView
	// Joined reports that a rotation is already in progress.
	Joined bool
	// Rotate and Abort are the last requests.
	Rotate *controlv1.RotateRootRequest
	Abort  *controlv1.AbortRootRotationRequest
	// CompromisedRequests lists the requests to declare a node compromised.
	CompromisedRequests []*controlv1.CondemnNodeRequest
}

// PEM returns a root certificate as ctl prints it.
func PEM(root []byte) string {
	var b bytes.Buffer
	_ = pem.Encode(&b, &pem.Block{Type: "CERTIFICATE", Bytes: root}) // writing to a bytes.Buffer never fails
	return b.String()
}

func (s *Swarm) root() *controlv1.RootView { return proto.CloneOf(s.Root.Views[0]) }

// GetRoot implements the Control service. It returns the first view.
func (s *Swarm) GetRoot(context.Context, *controlv1.GetRootRequest) (*controlv1.GetRootResponse, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return &controlv1.GetRootResponse{Root: s.root()}, s.recordCall("GetRoot")
}

// RotateRoot implements the Control service. It records the request and returns the first
// view.
func (s *Swarm) RotateRoot(_ context.Context, q *controlv1.RotateRootRequest) (*controlv1.RotateRootResponse, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.Root.Rotate = q
	return &controlv1.RotateRootResponse{Root: s.root(), Joined: s.Root.Joined}, s.recordCall("RotateRoot")
}

// AbortRootRotation implements the Control service. It records the request and returns
// the first view.
func (s *Swarm) AbortRootRotation(_ context.Context, q *controlv1.AbortRootRotationRequest) (*controlv1.AbortRootRotationResponse, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.Root.Abort = q
	if s.Root.Views[0].GetRotation() == nil {
		return nil, rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "no rotation of the root is in progress"), "ctl swarm ca shows the root and how the last rotation ended")
	}
	return &controlv1.AbortRootRotationResponse{Root: s.root()}, s.recordCall("AbortRootRotation")
}

// CondemnNode implements the Control service. It records the request and returns the
// first view.
func (s *Swarm) CondemnNode(_ context.Context, q *controlv1.CondemnNodeRequest) (*controlv1.CondemnNodeResponse, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.Root.CompromisedRequests = append(s.Root.CompromisedRequests, q)
	return &controlv1.CondemnNodeResponse{Root: s.root(), Joined: s.Root.Joined}, s.recordCall("CondemnNode")
}

// WatchRoot implements the Control service. It sends the views in order. Errors in Fail
// interrupt the stream. A user of a RemoteClient whose certificate a rotation waits for gets the next views with the renewed
// one.
func (s *Swarm) WatchRoot(_ *controlv1.WatchRootRequest, stream grpc.ServerStreamingServer[controlv1.WatchRootResponse]) error {
	for {
		s.mu.Lock()
		err, v, last := s.recordCall("WatchRoot"), s.root(), len(s.Root.Views) == 1
		if err == nil && !last {
			s.Root.Views = s.Root.Views[1:]
		}
		renewal, refused := s.renewal, s.renewal.waitsForCaller(stream.Context(), v)
		if refused {
			renewal.streamEnded = stream.Context().Done()
		}
		s.mu.Unlock()
		if err == nil {
			err = stream.Send(&controlv1.WatchRootResponse{Root: v})
		}
		if err != nil {
			return err
		}
		if refused {
			return renewal.refuse(stream.Context())
		}
		if last {
			<-stream.Context().Done()
			return context.Cause(stream.Context())
		}
	}
}
