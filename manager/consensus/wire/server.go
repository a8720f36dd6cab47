package wire

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"time"

	"github.com/containerd/errdefs"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/manager/consensus"
	raftv1 "github.com/skep-project/skep/proto/skep/raft/v1"
	rpcv1 "github.com/skep-project/skep/proto/skep/rpc/v1"
)

// server is the gRPC server side of a Transport.
type server struct {
	raftv1.UnimplementedRaftServer
	t *Transport
}

// Server returns the gRPC service to register. Unless Run is running, it answers only
// Ping.
func (t *Transport) Server() raftv1.RaftServer { return &server{t: t} }

func (s *server) handler() (consensus.Handler, error) {
	h := s.t.currentHandler()
	if h == nil {
		return nil, fmt.Errorf("consensus does not run on this manager: %w", errdefs.ErrUnavailable)
	}
	return h, nil
}

// Stream receives a peer's messages until either side ends the stream.
func (s *server) Stream(stream grpc.BidiStreamingServer[raftv1.StreamRequest, raftv1.StreamResponse]) error {
	ctx := stream.Context()
	h, err := s.handler()
	if err != nil {
		return err
	}
	in, err := stream.Recv()
	if err != nil {
		return err
	}
	from, boot := in.GetFrom(), in.GetHello().GetBoot()
	if err := s.checkStream(ctx, from, in); err != nil {
		return err
	}
	// The address in the record of a peer that has moved is wrong. To update the record
	// may need a quorum, which may need answers to this peer. So answer at the address
	// that the peer sent.
	if _, _, err := net.SplitHostPort(in.GetAddress()); err == nil {
		if err := s.t.admit(ctx, from, boot, in.GetAddress()); err != nil {
			return err
		}
		defer s.t.setStreamAddress(from, in.GetAddress())()
	}
	s.t.peerConnected(from)
	if err := stream.Send(&raftv1.StreamResponse{Hello: s.t.cfg.Hello()}); err != nil {
		return err
	}
	for {
		s.t.setSilent(from, in.GetSilent())
		if err := s.deliver(ctx, h, from, in.GetMessages()); err != nil {
			return err
		}
		if in, err = stream.Recv(); errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
		if h, err = s.handler(); err != nil {
			return err
		}
		if err := s.t.checkMachine(from, boot); err != nil {
			return err
		}
	}
}

// checkStream returns an error if a stream is for another member or its sender is not a valid
// member.
func (s *server) checkStream(ctx context.Context, from uint64, in *raftv1.StreamRequest) error {
	if in.GetTo() != s.t.cfg.RaftID {
		return fmt.Errorf("stream is for member %016x, this is %016x: %w", in.GetTo(), s.t.cfg.RaftID, errdefs.ErrFailedPrecondition)
	}
	if err := s.checkSender(ctx, from); err != nil {
		return err
	}
	if err := s.t.checkHello(from, in.GetHello()); err != nil {
		return fmt.Errorf("%w: %w", err, errdefs.ErrFailedPrecondition)
	}
	return nil
}

func (s *server) checkSender(ctx context.Context, from uint64) error {
	if from == 0 || from == s.t.cfg.RaftID {
		return fmt.Errorf("stream from member %016x: %w", from, errdefs.ErrInvalidArgument)
	}
	if s.t.cfg.Check == nil {
		return nil
	}
	return s.t.cfg.Check(ctx, from)
}

// deliver passes messages to the handler. A message that does not fit is dropped, as on any
// network.
func (s *server) deliver(ctx context.Context, h consensus.Handler, from uint64, msgs [][]byte) error {
	for _, data := range msgs {
		m, err := decode(data, from)
		if err != nil {
			return err
		}
		if err := h.Step(ctx, m); err != nil && !errdefs.IsResourceExhausted(err) {
			return err
		}
	}
	return nil
}

func decode(data []byte, from uint64) (*raftpb.Message, error) {
	m := &raftpb.Message{}
	if err := proto.Unmarshal(data, m); err != nil {
		return nil, fmt.Errorf("decode message from member %016x: %w: %w", from, err, errdefs.ErrInvalidArgument)
	}
	if from != 0 && m.GetFrom() != from {
		return nil, fmt.Errorf("message from member %016x names sender %016x: %w", from, m.GetFrom(), errdefs.ErrPermissionDenied)
	}
	return m, nil
}

// Snapshot receives a snapshot and its state.
func (s *server) Snapshot(stream grpc.ClientStreamingServer[raftv1.SnapshotRequest, raftv1.SnapshotResponse]) error {
	h, err := s.handler()
	if err != nil {
		return err
	}
	in, err := stream.Recv()
	if err != nil {
		return err
	}
	m, err := decode(in.GetMessage(), 0)
	if err != nil {
		return err
	}
	if err := s.checkSender(stream.Context(), m.GetFrom()); err != nil {
		return err
	}
	next := func() ([]byte, error) {
		in, err := stream.Recv()
		return in.GetChunk(), err
	}
	if err := h.ReceiveSnapshot(stream.Context(), m, &chunks{next: next, rest: in.GetChunk()}); err != nil {
		return err
	}
	return stream.SendAndClose(&raftv1.SnapshotResponse{})
}

// CopySnapshot sends the newest snapshot of this member to a witness.
func (s *server) CopySnapshot(req *raftv1.CopySnapshotRequest, stream grpc.ServerStreamingServer[raftv1.CopySnapshotResponse]) error {
	h, err := s.handler()
	if err != nil {
		return err
	}
	snap, file, err := h.NewestSnapshot(req.GetAfter())
	if err != nil || snap == nil {
		return err
	}
	defer file.Close() // it was only read
	data, err := proto.Marshal(snap)
	if err != nil {
		return fmt.Errorf("encode snapshot %d: %w", snap.GetMetadata().GetIndex(), err)
	}
	if err := stream.Send(&raftv1.CopySnapshotResponse{Snapshot: data}); err != nil {
		return err
	}
	return eachChunk(file, func(chunk []byte) error { return stream.Send(&raftv1.CopySnapshotResponse{Chunk: chunk}) })
}

// Ping returns the clock of this member and the ids of its cluster. It does not return the
// version, because anyone may call it.
func (s *server) Ping(context.Context, *raftv1.PingRequest) (*raftv1.PingResponse, error) {
	h := s.t.cfg.Hello()
	return &raftv1.PingResponse{Hello: &rpcv1.Hello{Cluster: h.GetCluster(), History: h.GetHistory()}, Clock: time.Now().UnixNano()}, nil
}

// chunks reads the state file from a snapshot stream.
type chunks struct {
	next func() ([]byte, error) // receives the next chunk
	rest []byte
}

func (c *chunks) Read(p []byte) (int, error) {
	for len(c.rest) == 0 {
		chunk, err := c.next()
		if err != nil {
			return 0, err // io.EOF at the end of the file
		}
		c.rest = chunk
	}
	n := copy(p, c.rest)
	c.rest = c.rest[n:]
	return n, nil
}
