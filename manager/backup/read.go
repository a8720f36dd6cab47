package backup

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"hash"
	"io"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/version"
	"github.com/skep-project/skep/manager/store"
	backupv1 "github.com/skep-project/skep/proto/skep/backup/v1"
)

const (
	// maxManifest limits the manifest, which normally has a few hundred bytes.
	maxManifest = 64 << 10
	// MaxState limits the size of the state, because Read keeps it in memory. A million
	// tasks need about a tenth of it.
	MaxState = 4 << 30
)

// ErrDamaged is wrapped by the errors of Read for a changed or truncated stream.
var ErrDamaged = rpc.Errorf(errdefs.ErrDataLoss, "the backup is damaged")

// An Image is a complete backup in memory: its manifest, and a store at its index.
type Image struct {
	Manifest *backupv1.Manifest
	Store    *store.Store
}

// Cluster returns the id of the cluster.
func (im *Image) Cluster() id.ID { return id.Of(im.Manifest.GetCluster()) }

// Read reads a complete backup and verifies its hashes. It does not check the consistency
// of the objects; see Check. It wraps errors of r.
func Read(r io.Reader) (*Image, error) {
	src := &source{r: r}
	im, err := read(src)
	if src.err != nil {
		return nil, fmt.Errorf("read the backup: %w", src.err)
	}
	return im, err
}

// source stores the error of a reader, so that Read does not report a read error as a
// damaged backup.
type source struct {
	r   io.Reader
	err error // other than io.EOF
}

// Read reads from the stream and stores its error.
func (s *source) Read(p []byte) (int, error) {
	n, err := s.r.Read(p)
	if err != nil && !errors.Is(err, io.EOF) {
		s.err = err
	}
	return n, err
}

func read(src io.Reader) (*Image, error) {
	whole := sha256.New()
	m, err := readHeader(io.TeeReader(src, whole))
	if err != nil {
		return nil, err
	}
	im := &Image{Manifest: m, Store: store.New()}
	if err := im.readState(src, whole); err != nil {
		return nil, err
	}
	sum := make([]byte, sha256.Size+1) // one byte more, to detect data after the end
	n, err := io.ReadFull(src, sum)
	switch {
	case err == nil:
		return nil, fmt.Errorf("%w: it continues after its end", ErrDamaged)
	case n != sha256.Size:
		return nil, fmt.Errorf("%w: it is truncated in its last %d bytes", ErrDamaged, sha256.Size)
	case !bytes.Equal(sum[:n], whole.Sum(nil)):
		return nil, fmt.Errorf("%w: its checksum is wrong", ErrDamaged)
	}
	return im, im.checkManifest()
}

// readHeader reads everything before the state.
func readHeader(r io.Reader) (*backupv1.Manifest, error) {
	head := make([]byte, len(Magic)+1+4)
	n, err := io.ReadFull(r, head)
	begins := min(n, len(Magic))
	switch {
	case n == 0 || string(head[:begins]) != Magic[:begins]:
		return nil, rpc.Errorf(errdefs.ErrInvalidArgument, "this is not a backup of a swarm")
	case err != nil:
		return nil, fmt.Errorf("%w: it is truncated in its header", ErrDamaged)
	case head[len(Magic)] != Format:
		return nil, rpc.Errorf(errdefs.ErrNotImplemented, "the backup has format %d, this version reads format %d: use the version that wrote it",
			head[len(Magic)], Format)
	}
	size := binary.BigEndian.Uint32(head[len(Magic)+1:])
	if size > maxManifest {
		return nil, fmt.Errorf("%w: its header has a manifest of %d bytes", ErrDamaged, size)
	}
	body := make([]byte, size)
	if _, err := io.ReadFull(r, body); err != nil {
		return nil, fmt.Errorf("%w: it is truncated in its manifest", ErrDamaged)
	}
	m := &backupv1.Manifest{}
	if err := proto.Unmarshal(body, m); err != nil {
		return nil, fmt.Errorf("%w: its manifest is not readable", ErrDamaged)
	}
	return m, checkSupported(m)
}

// checkSupported returns an error for a backup of a later version and for one that is too
// large.
func checkSupported(m *backupv1.Manifest) error {
	switch {
	case m.GetSize() > MaxState:
		return rpc.Errorf(errdefs.ErrResourceExhausted, "the backup's state has %d bytes, this version reads up to %d", m.GetSize(), uint64(MaxState))
	case m.GetFeatureLevel() > version.FeatureLevel:
		return rpc.Errorf(errdefs.ErrNotImplemented, "the backup has feature level %d and was written by version %q; this version supports levels up to %d: use that version or a newer one",
			m.GetFeatureLevel(), m.GetVersion(), version.FeatureLevel)
	}
	return nil
}

// readState restores the state into the store.
func (im *Image) readState(src io.Reader, whole hash.Hash) error {
	own := sha256.New()
	size := int64(im.Manifest.GetSize()) //nolint:gosec // bounded by MaxState
	state := &io.LimitedReader{R: io.TeeReader(src, io.MultiWriter(whole, own)), N: size}
	if err := im.Store.Restore(state); err != nil {
		if errors.As(err, new(*store.Unreadable)) {
			return fmt.Errorf("read the backup: %w", err)
		}
		return fmt.Errorf("%w: its state: %w", ErrDamaged, err)
	}
	// The state must end where the store stopped reading.
	if n, _ := io.Copy(io.Discard, state); n > 0 || state.N > 0 { // src stores the error
		return fmt.Errorf("%w: its state does not have the %d bytes of the manifest", ErrDamaged, size)
	}
	if !bytes.Equal(own.Sum(nil), im.Manifest.GetSha256()) {
		return fmt.Errorf("%w: the checksum of its state is wrong", ErrDamaged)
	}
	return nil
}

// checkManifest checks that the manifest matches the state.
func (im *Image) checkManifest() error {
	m, snap := im.Manifest, im.Store.Snapshot()
	c := snap.Cluster()
	switch {
	case c == nil:
		return fmt.Errorf("%w: it contains no cluster", ErrDamaged)
	case id.Of(c.GetId()).IsZero() || id.Of(c.GetHistory()).IsZero():
		return fmt.Errorf("%w: its cluster has no id or no history", ErrDamaged)
	case !bytes.Equal(c.GetId(), m.GetCluster()) || !bytes.Equal(c.GetHistory(), m.GetHistory()):
		return fmt.Errorf("%w: its manifest has cluster %x, history %x, its state has cluster %x, history %x",
			ErrDamaged, m.GetCluster(), m.GetHistory(), c.GetId(), c.GetHistory())
	case snap.Index() != m.GetIndex() || snap.LogTime().UnixNano() != m.GetLogTime():
		return fmt.Errorf("%w: its manifest has index %d, its state has index %d", ErrDamaged, m.GetIndex(), snap.Index())
	case !proto.Equal(counts(snap), m.GetCounts()):
		return fmt.Errorf("%w: its manifest has %v, its state has %v", ErrDamaged, m.GetCounts(), counts(snap))
	}
	return nil
}
