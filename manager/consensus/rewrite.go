package consensus

import (
	"context"
	"fmt"

	"github.com/containerd/errdefs"
	"github.com/skep-project/skep/internal/sealed"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"
)

// ErrCannotRewrite is returned by RewriteLog if the caller should retry later: a snapshot is being
// written, or newer log entries still use an older key.
var ErrCannotRewrite = fmt.Errorf("the log cannot be rewritten yet: %w", errdefs.ErrUnavailable)

// logRewrite is one call of RewriteLog.
type logRewrite struct {
	key  uint32
	done chan error // capacity 1
}

// RewriteLog re-encrypts this member's disk, so that nothing on it uses a data key older than
// key. The key must be active.
//
// It takes a snapshot of the current state, or copies one if it is a witness, deletes the
// older ones and rewrites the log from there. When it returns nil, no file can be decrypted
// with an older key. After ErrCannotRewrite the caller retries. Appends wait while the log is
// replaced.
func (r *Runner) RewriteLog(ctx context.Context, key uint32) error {
	if lost := r.logErr.Load(); lost != nil {
		return *lost
	}
	n := &logRewrite{key: key, done: make(chan error, 1)}
	if r.isWitness() {
		select {
		case r.snaps <- snapshotWork{rewrite: n}:
		default:
			return ErrCannotRewrite
		}
	} else {
		r.applies.put(applyWork{rewrite: n})
	}
	select {
	case err := <-n.done:
		return err
	case <-ctx.Done():
		return fmt.Errorf("rewrite the log: %w: %w", ctx.Err(), ErrCannotRewrite)
	case <-r.stop:
		return fmt.Errorf("rewrite the log: this manager stopped: %w", ErrCannotRewrite)
	}
}

// beginRewrite makes the snapshot goroutine take a snapshot of the current state, unless
// one exists, and then finish the rewrite.
func (r *Runner) beginRewrite(n *logRewrite) {
	if len(r.snaps) > 0 || r.cfg.Ring.Active() < n.key {
		n.done <- ErrCannotRewrite
		return
	}
	w := snapshotWork{disk: r.disk.Load(), rewrite: n}
	have, _ := w.disk.storage.Snapshot() // a MemoryStorage returns no error here
	if at := r.applier.Index(); at > have.GetMetadata().GetIndex() {
		w.write, w.manifest = r.cfg.Machine.Encode(), r.applier.Manifest(r.cfg.Cluster, r.cfg.History)
		w.term, w.index, w.conf = r.applier.Term(), at, proto.CloneOf(r.applier.Conf())
		r.sinceSnapshot = snapshotProgress{last: at}
	}
	r.snaps <- w
}

// finishRewrite rewrites the log from the newest snapshot.
func (r *Runner) finishRewrite(ctx context.Context, w snapshotWork, err error) error {
	if err != nil {
		return err
	}
	snap, err := w.disk.storage.Snapshot()
	if err != nil {
		return err
	}
	if err := checkDataKey(w.disk, snap, w.rewrite.key); err != nil {
		return err
	}
	// Members that need older entries receive the snapshot.
	if err := r.compact(ctx, w.disk.storage, snap.GetMetadata().GetIndex()); err != nil {
		return err
	}
	return w.disk.Rewrite(snap)
}

// checkDataKey returns ErrCannotRewrite unless the snapshot and all later entries are encrypted with
// key or a newer one.
func checkDataKey(l *openLog, snap *raftpb.Snapshot, key uint32) error {
	m, err := ParseManifest(snap)
	if err != nil {
		return err
	}
	if m.GetKeyId() < key {
		return fmt.Errorf("snapshot %d is encrypted with data key %d: %w", snap.GetMetadata().GetIndex(), m.GetKeyId(), ErrCannotRewrite)
	}
	entries, err := l.entriesAfter(snap.GetMetadata().GetIndex())
	if err != nil {
		return fmt.Errorf("read the log: %w", err)
	}
	for _, e := range entries {
		if id, sealed := keyOf(e); sealed && id < key {
			return fmt.Errorf("entry %d is encrypted with data key %d: %w", e.GetIndex(), id, ErrCannotRewrite)
		}
	}
	return nil
}

// keyOf returns the number of the data key that an entry is encrypted with. is is false
// if the entry contains no encrypted data.
func keyOf(e *raftpb.Entry) (id uint32, is bool) {
	data := e.GetData()
	if e.GetType() == raftpb.EntryConfChange {
		cc := &raftpb.ConfChange{}
		if proto.Unmarshal(data, cc) != nil {
			return 0, true
		}
		data = cc.GetContext()
	}
	if len(data) == 0 {
		return 0, false
	}
	return sealed.KeyOf(data), true
}
