package volume

import (
	"bytes"
	"context"
	"crypto/sha256"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"os"
	"strconv"
	"time"

	"github.com/skep-project/skep/internal/durable"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/tarcopy"
	"github.com/skep-project/skep/internal/volumespec"
	"github.com/skep-project/skep/internal/wait"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
)

// Receive gets a pinned volume from another node. The first request starts it; the others return its progress
// or its error.
func (m *Mover) Receive(ctx context.Context, req *dispatchv1.ReceiveVolumeRequest) (*dispatchv1.ReceiveVolumeResponse, error) {
	node, keys, err := peer(req.GetFrom())
	if err != nil {
		return nil, err
	}
	t, err := m.transfer(req.GetMove(), req.GetVolume().GetName(), func(ctx context.Context, t *transfer) error {
		return m.receive(ctx, t, req, rpc.NodeTLS(m.cred, node, keys, moveProtocol))
	})
	if err != nil {
		return nil, err
	}
	late := time.NewTimer(answerDelay)
	defer late.Stop()
	for wanted := t.wanted; ; {
		select {
		case wanted <- struct{}{}:
			wanted = nil
		case <-t.ended:
			return &dispatchv1.ReceiveVolumeResponse{Copied: t.copied.Load(), Done: t.err == nil}, moveError(t.err)
		case <-late.C:
			return &dispatchv1.ReceiveVolumeResponse{Copied: t.copied.Load()}, nil
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// receive creates the volume with the data of the other node. It leaves nothing if it fails, or if no request
// arrives when the copy is complete.
func (m *Mover) receive(ctx context.Context, t *transfer, req *dispatchv1.ReceiveVolumeRequest, config *tls.Config) error {
	v := req.GetVolume()
	name, part := v.GetName(), receivingPrefix+id.New().String()
	if err := volumespec.ValidateName(name); err != nil {
		return err
	}
	x, err := id.FromBytes(v.GetId())
	if err != nil {
		return err
	}
	move, err := id.FromBytes(req.GetMove())
	if err != nil {
		return err
	}
	leave, err := m.volumes.locks.Lock(ctx, name)
	if err != nil {
		return err
	}
	defer leave()
	if r, err := m.volumes.read(name); err == nil && r.Copy == move.String() {
		return nil // the daemon has restarted since
	}
	if err := m.mayReceive(name, x); err != nil {
		return err
	}
	defer os.RemoveAll(m.volumes.path(part)) //nolint:errcheck // Run deletes the rest after a restart
	if err := os.MkdirAll(m.volumes.path(part), 0o700); err != nil {
		return err
	}
	if err := m.fetch(ctx, t, req, config, m.volumes.path(part)); err != nil {
		return fmt.Errorf("receive volume %s: %w", name, err)
	}
	select {
	case <-t.wanted:
	case <-ctx.Done():
		return ctx.Err()
	}
	return m.adopt(part, name, req.GetGeneration(), record{
		ID: x.String(), Copy: move.String(), CreatedAt: time.Unix(0, v.GetCreatedAt()).UTC(), Labels: v.GetLabels(), Origin: originOf(v.GetOrigin()),
	})
}

// mayReceive returns an error if the node has a volume with the name, or cannot have another pinned one.
func (m *Mover) mayReceive(name string, x id.ID) error {
	r, err := m.volumes.read(name)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		if _, err := os.Lstat(m.volumes.path(name)); err == nil {
			return fmt.Errorf("the node already has the directory %s", m.volumes.path(name))
		}
		return m.volumes.checkPinned()
	case err != nil:
		return err
	case r.ID == x.String():
		return fmt.Errorf("the node still has old data of volume %s: delete it with: ctl volume rm NODE/%s", name, name)
	}
	return fmt.Errorf("the node already has another volume %s", name)
}

// fetch writes the data of the other node below dir, and compares it with what has arrived.
func (m *Mover) fetch(ctx context.Context, t *transfer, req *dispatchv1.ReceiveVolumeRequest, config *tls.Config, dir string) error {
	address := net.JoinHostPort(req.GetFrom().GetAddress(), strconv.Itoa(int(req.GetPort())))
	raw, err := m.network.Dial(ctx, address)
	if err != nil {
		return fmt.Errorf("%w; TCP port %d of the old node must be open to the new one", err, req.GetPort())
	}
	defer raw.Close() // everything has been read, or the data is discarded
	defer context.AfterFunc(ctx, func() { _ = raw.Close() })()
	tree, err := tarcopy.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer tree.Close() //nolint:errcheck // it is only a directory
	sent, written := sha256.New(), sha256.New()
	archive := io.TeeReader(tls.Client(stallingConn{raw}, config), io.MultiWriter(sent, writerFunc(func(p []byte) error {
		t.copied.Add(int64(len(p)))
		return nil
	})))
	if err := tree.ExtractAll(archive, dataDir); err != nil {
		return err
	}
	if _, err := io.Copy(io.Discard, archive); err != nil { // an archive ends with zeros
		return err
	}
	// The check reads from the kernel's cache, so it need not wait for the disk.
	synced := make(chan error, 1)
	go func() { synced <- syncDir(dir) }()
	check := writerFunc(func(p []byte) error { _, _ = written.Write(p); return ctx.Err() }) // a hash returns no error
	if err := errors.Join(tree.ArchiveAll(check, dataDir), <-synced); err != nil {
		return err
	}
	if !bytes.Equal(sent.Sum(nil), written.Sum(nil)) {
		return errors.New("the copy differs from the original: the connection broke, or the file system does not support all attributes")
	}
	return nil
}

// adopt makes the complete copy in the directory part a volume, with a counter above generation.
func (m *Mover) adopt(part, name string, generation uint64, r record) error {
	if err := m.volumes.create(part, r); err != nil {
		return err
	}
	if err := errors.Join(m.volumes.storeState(part), m.volumes.raiseGeneration(part, r, generation)); err != nil {
		return err
	}
	defer m.volumes.resetGeneration(name, r)
	if err := os.Rename(m.volumes.path(part), m.volumes.path(name)); err != nil {
		return err
	}
	parent, err := os.OpenRoot(m.volumes.dir)
	if err != nil {
		return err
	}
	defer wait.Notify(m.volumes.changed)
	return errors.Join(durable.SyncDir(parent), parent.Close())
}

// syncDir writes the file system of a directory to the disk.
func syncDir(dir string) error {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	return errors.Join(syncFileSystem(root), root.Close())
}

// A writerFunc is a function that receives what is written.
type writerFunc func([]byte) error

func (f writerFunc) Write(p []byte) (int, error) {
	if err := f(p); err != nil {
		return 0, err
	}
	return len(p), nil
}
