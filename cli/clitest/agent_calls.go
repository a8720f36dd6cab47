package clitest

import (
	"context"
	"slices"
	"sync"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
)

// agentCalls has what the nodes answer to single questions of the manager.
type agentCalls struct {
	callsMu sync.Mutex // guards answers; it is not held while one of them runs
	answers []func(ctx context.Context, n byte, request, answer proto.Message) (isAnswered bool, err error)
	disks
	archives
}

// OnNodeCall lets fill answer the questions of one type that the manager asks a ready node n. It replaces an earlier function.
func OnNodeCall[Q, A proto.Message](s *Swarm, fill func(ctx context.Context, n byte, request Q, answer A) error) {
	s.callsMu.Lock()
	defer s.callsMu.Unlock()
	s.answers = append(s.answers, func(ctx context.Context, n byte, request, answer proto.Message) (bool, error) {
		if request, is := request.(Q); is {
			return true, fill(ctx, n, request, answer.(A))
		}
		return false, nil
	})
}

// callNode answers a question of the manager. By default, a node has no faults and knows only about its volumes.
func (s *Swarm) callNode(ctx context.Context, node id.ID, _ dispatchv1.StreamKind, request, answer proto.Message) error {
	if err := s.reach(node); err != nil {
		return err
	}
	s.callsMu.Lock()
	answers := s.answers
	s.callsMu.Unlock()
	for _, fill := range slices.Backward(answers) {
		if isAnswered, err := fill(ctx, node[15], request, answer); isAnswered {
			return err
		}
	}
	if s.answerAboutVolumes(node[15], request, answer) {
		return s.Raft.Do(s.observation(node[15], s.Snapshot().Node(node).GetStatus()))
	}
	return nil
}

// reach returns the error of the manager for a node that does not answer, or nil.
func (s *Swarm) reach(node id.ID) error {
	if !isReady(s.Snapshot(), node) {
		return rpc.Errorf(errdefs.ErrFailedPrecondition, "node dev%02d is down: no heartbeat", node[15])
	}
	return nil
}
