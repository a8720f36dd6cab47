package node

import (
	"bufio"
	"context"
	"io"
	"slices"

	"github.com/containerd/errdefs"
	"google.golang.org/grpc"

	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/backup"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
)

// backupChunk is the number of bytes of a backup in one message.
const backupChunk = 64 << 10

// Backup streams the whole cluster state to a local user.
func (l *local) Backup(req *localv1.BackupRequest, stream grpc.ServerStreamingServer[localv1.BackupResponse]) error {
	ctx := stream.Context()
	if err := requireLocal(ctx); err != nil {
		return err
	}
	_, life, _ := l.node.get()
	if life == nil {
		return l.node.whyNoMember()
	}
	v := life.snapshot()
	if v.manager == nil {
		if v.fault != nil {
			return rpc.Errorf(errdefs.ErrUnavailable, "the manager of this node does not run: %v", v.fault)
		}
		return rpc.RefuseNotManager(l.node.managerAddresses())
	}
	w := bufio.NewWriterSize(backupStream{stream}, backupChunk)
	if err := v.manager.Backup(ctx, w, req.GetStale()); err != nil {
		return err
	}
	return w.Flush()
}

// saveBackup uploads a scheduled backup, or passes it to the backup command of this daemon, at the request of the leader.
func (mem *member) saveBackup(ctx context.Context, req *dispatchv1.SaveBackupRequest) (*dispatchv1.SaveBackupResponse, error) {
	cfg := mem.node.cfg
	var to backup.Destination
	switch {
	case req.GetUpload():
		to = backup.Upload{Timeout: backup.CommandTimeout, Listed: &mem.listedBucket, Log: cfg.Log}
	case cfg.BackupCommand != "":
		to = backup.Command{Line: cfg.BackupCommand, Env: cfg.BackupEnv, Timeout: backup.CommandTimeout, Log: cfg.Log}
	default:
		return &dispatchv1.SaveBackupResponse{NoCommand: true}, nil
	}
	m := mem.snapshot().manager
	if m == nil {
		return nil, rpc.Errorf(errdefs.ErrFailedPrecondition, "the manager of this node does not run")
	}
	size, err := m.SaveBackup(ctx, to)
	if err != nil {
		return nil, rpc.Errorf(errdefs.ErrFailedPrecondition, "%v", err)
	}
	return &dispatchv1.SaveBackupResponse{Size: size}, nil
}

// backupStream writes a backup to a gRPC stream.
type backupStream struct {
	out grpc.ServerStreamingServer[localv1.BackupResponse]
}

// Write sends p.
func (s backupStream) Write(p []byte) (int, error) {
	for part := range slices.Chunk(p, backupChunk) {
		if err := s.out.Send(&localv1.BackupResponse{Data: part}); err != nil {
			return 0, err
		}
	}
	return len(p), nil
}

// restoreStream reads a backup from a gRPC stream.
type restoreStream struct {
	in   grpc.ClientStreamingServer[localv1.RestoreRequest, localv1.RestoreResponse]
	rest []byte
}

// Read returns the next bytes, and io.EOF after the last message.
func (s *restoreStream) Read(p []byte) (int, error) {
	for len(s.rest) == 0 {
		m, err := s.in.Recv()
		switch {
		case err != nil:
			return 0, err
		case m.GetOptions() != nil:
			return 0, rpc.Errorf(errdefs.ErrInvalidArgument, "restore: options in a message that is not the first")
		}
		s.rest = m.GetData()
	}
	n := copy(p, s.rest)
	s.rest = s.rest[n:]
	return n, nil
}

var _ io.Reader = (*restoreStream)(nil)
