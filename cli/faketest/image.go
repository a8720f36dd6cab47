package faketest

import (
	"github.com/containerd/errdefs"
	"google.golang.org/grpc"

	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// readyNode returns the host name of a node that can answer.
func (s *Swarm) readyNode(ref string) (string, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	n, err := s.node(ref)
	name := n.GetNode().GetDescription().GetHostname()
	if err == nil && n.GetNode().GetStatus().GetState() != modelv1.NodeState_NODE_STATE_READY {
		err = rpc.Errorf(errdefs.ErrFailedPrecondition, "node %s is down", name)
	}
	return name, err
}

// LoadImage implements the Control service. Every archive contains the image app:1.
func (s *Swarm) LoadImage(client grpc.BidiStreamingServer[controlv1.LoadImageRequest, controlv1.LoadImageResponse]) error {
	m, err := client.Recv()
	if err != nil {
		return err
	}
	name, err := s.readyNode(m.GetStart().GetRef())
	if err != nil {
		return err
	}
	if err := client.Send(&controlv1.LoadImageResponse{}); err != nil {
		return err
	}
	var archive []byte
	for !m.GetEnd() {
		if m, err = client.Recv(); err != nil {
			return err
		}
		archive = append(archive, m.GetData()...)
	}
	s.Edit(func(s *Swarm) {
		if s.Archives == nil {
			s.Archives = map[string]string{}
		}
		s.Archives[name] = string(archive)
	})
	return client.Send(&controlv1.LoadImageResponse{Images: []*controlv1.LoadedImage{{Name: "docker.io/library/app:1"}}})
}
