// Package backup writes the complete state of a cluster to a stream, reads it into an
// empty store, and checks it.
//
// It owns the format (docs/reference/disk-formats.md) and the consistency rules for the
// objects of a state. Package seal encrypts and decrypts the stream, and package node
// creates a cluster from it.
//
// On the leader, a [Scheduler] finds a manager for each scheduled backup. That manager passes
// the encrypted file to its [Command].
//
// Invariants: a backup contains one snapshot, so it is consistent during concurrent
// writes; Read detects every changed byte; Read refuses unknown formats and skips
// nothing.
package backup

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"hash"
	"io"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/version"
	"github.com/skep-project/skep/manager/store"
	backupv1 "github.com/skep-project/skep/proto/skep/backup/v1"
)

// Magic is the unencrypted start of every backup. The format number follows it.
const Magic = "skepbackup"

// Format is the version of the stream format. Read accepts only this one.
const Format = 1

// About describes how a backup was made.
type About struct {
	// Node is the manager that writes the backup, and At the time of its clock.
	Node id.ID
	At   time.Time
	// Stale says that no quorum confirmed that the state was current.
	Stale bool
}

// Write writes a backup of snap and returns its manifest. The snapshot is immutable, so a
// slow writer blocks no other goroutine. Write encodes it twice, because the manifest
// before the state contains the state's size and hash.
func Write(w io.Writer, snap *store.Snapshot, about About) (*backupv1.Manifest, error) {
	if snap.Cluster() == nil {
		return nil, fmt.Errorf("write a backup: this manager has no cluster state")
	}
	sum := &sizedHash{Hash: sha256.New()}
	if err := snap.Encode(sum); err != nil {
		return nil, fmt.Errorf("write a backup: %w", err)
	}
	m := manifest(snap, about)
	m.Size, m.Sha256 = sum.size, sum.Sum(nil)
	head, err := header(m)
	if err != nil {
		return nil, fmt.Errorf("write a backup: %w", err)
	}
	whole := sha256.New()
	both := io.MultiWriter(w, whole)
	if _, err := both.Write(head); err != nil {
		return nil, fmt.Errorf("write a backup: %w", err)
	}
	if err := snap.Encode(both); err != nil {
		return nil, fmt.Errorf("write a backup: %w", err)
	}
	if _, err := w.Write(whole.Sum(nil)); err != nil {
		return nil, fmt.Errorf("write a backup: %w", err)
	}
	return m, nil
}

// manifest returns the manifest of snap without size and hash.
func manifest(snap *store.Snapshot, about About) *backupv1.Manifest {
	c := snap.Cluster()
	return &backupv1.Manifest{
		Cluster: c.GetId(), History: c.GetHistory(), Index: snap.Index(), LogTime: snap.LogTime().UnixNano(),
		Version: version.Version, FeatureLevel: c.GetFeatureLevel(),
		MadeBy: about.Node.Bytes(), MadeAt: about.At.UnixNano(), Stale: about.Stale,
		Counts: counts(snap),
	}
}

func counts(snap *store.Snapshot) *backupv1.Counts {
	n := snap.Counts()
	return &backupv1.Counts{
		Nodes: uint64(n.Nodes), Members: uint64(n.Members), Services: uint64(n.Services), Revisions: uint64(n.Revisions), //nolint:gosec // a count is not negative
		Tasks: uint64(n.Tasks), Claims: uint64(n.Claims), Answered: uint64(n.Answered), //nolint:gosec // a count is not negative
	}
}

// header returns the magic, the format, the length of the manifest and the manifest.
func header(m *backupv1.Manifest) ([]byte, error) {
	body, err := proto.MarshalOptions{Deterministic: true}.Marshal(m)
	if err != nil {
		return nil, err
	}
	head := append([]byte(Magic), Format)
	head = binary.BigEndian.AppendUint32(head, uint32(len(body))) //nolint:gosec // a few hundred bytes
	return append(head, body...), nil
}

// sizedHash is a hash that also counts its bytes.
type sizedHash struct {
	hash.Hash
	size uint64
}

// Write adds p to the hash.
func (h *sizedHash) Write(p []byte) (int, error) {
	h.size += uint64(len(p))
	return h.Hash.Write(p)
}
