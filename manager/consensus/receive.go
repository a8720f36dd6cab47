package consensus

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/containerd/errdefs"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/consensus/disk"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	"go.etcd.io/raft/v3/raftpb"
)

// ReceiveSnapshot accepts a snapshot with its state; see Handler.
func (r *Runner) ReceiveSnapshot(_ context.Context, m *raftpb.Message, file io.Reader) error {
	if m.GetType() != raftpb.MsgSnap || m.GetTo() != r.cfg.RaftID {
		return fmt.Errorf("receive snapshot: the stream starts with %v for member %016x: %w", m.GetType(), m.GetTo(), errdefs.ErrInvalidArgument)
	}
	if lost := r.logErr.Load(); lost != nil {
		return *lost
	}
	manifest, err := r.checkManifest(m.GetSnapshot())
	if err != nil {
		return err
	}
	from := stateReader{file: file, sender: m.GetFrom(), term: m.GetTerm(), current: func() uint64 { s, _ := r.statusWatch.get(); return s.Term }}
	if err := from.check(); err != nil {
		return err
	}
	if err := r.disk.Load().ReceiveState(manifest, from); err != nil {
		return err
	}
	r.inbox.message(m)
	return nil
}

// checkManifest returns the manifest of another member's snapshot. It returns an error if the
// snapshot is of another cluster or history, or names a wrong file.
func (r *Runner) checkManifest(snap *raftpb.Snapshot) (*logv1.Manifest, error) {
	manifest, err := ParseManifest(snap)
	if err != nil {
		return nil, err
	}
	cluster, err1 := id.FromBytes(manifest.GetCluster())
	history, err2 := id.FromBytes(manifest.GetHistory())
	if err := errors.Join(err1, err2); err != nil {
		return nil, fmt.Errorf("receive snapshot: %w", err)
	}
	if cluster != r.cfg.Cluster || history != r.cfg.History {
		return nil, fmt.Errorf("receive snapshot: it is of cluster %s, history %s; this manager has %s, %s: %w", cluster, history, r.cfg.Cluster, r.cfg.History, errdefs.ErrFailedPrecondition)
	}
	if at := snap.GetMetadata(); manifest.GetFile() != disk.StateName(at.GetTerm(), at.GetIndex()) {
		return nil, fmt.Errorf("receive snapshot %d: the manifest names state file %q: %w", at.GetIndex(), manifest.GetFile(), errdefs.ErrInvalidArgument)
	}
	return manifest, nil
}

// stateReader reads the state that a leader sends. It fails as soon as this member knows
// a later term. Otherwise a former leader could send for minutes, and raft would ignore
// the snapshot.
type stateReader struct {
	file         io.Reader
	sender, term uint64
	current      func() uint64
}

func (r stateReader) check() error {
	if now := r.current(); r.term < now {
		return fmt.Errorf("receive snapshot: member %016x led in term %d, the current term is %d: %w", r.sender, r.term, now, errdefs.ErrFailedPrecondition)
	}
	return nil
}

// Read reads from the file, or fails if the sender's term is over.
func (r stateReader) Read(p []byte) (int, error) {
	if err := r.check(); err != nil {
		return 0, err
	}
	return r.file.Read(p)
}
