package volume

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/durable"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/volumespec"
	"github.com/skep-project/skep/internal/wait"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
)

// Rename gives the data of a pinned volume another name, and keeps other data with that name. It deletes no data, and a
// repeated call completes an interrupted one. The managers make sure that no task runs with either volume.
// If the data already has the name, Rename only checks and marks it.
func (m *Manager) Rename(ctx context.Context, req *dispatchv1.RenameVolumeRequest) (*dispatchv1.RenameVolumeResponse, error) {
	x, _ := id.FromBytes(req.GetId())
	if req.GetKeepAs() == req.GetName() || req.GetKeepAs() == req.GetSource() || x.IsZero() && !req.GetPrepare() {
		return nil, rpc.Errorf(errdefs.ErrInvalidArgument, "rename a volume: want an id, and a third name for the former data")
	}
	names := slices.Compact(slices.Sorted(slices.Values([]string{req.GetName(), req.GetSource(), req.GetKeepAs()}))) // the order of the locks
	for _, name := range names {
		if err := volumespec.ValidateName(name); err != nil {
			return nil, rpc.Errorf(errdefs.ErrInvalidArgument, "%v", err)
		}
		if req.GetPrepare() { // it changes nothing, so it does not wait for a snapshot
			continue
		}
		leave, err := m.locks.Lock(ctx, name)
		if err != nil {
			return nil, err
		}
		defer leave()
	}
	kept, err := m.rename(req, x)
	return &dispatchv1.RenameVolumeResponse{Kept: kept}, moveError(err)
}

// rename takes the steps of Rename that are left. x is zero if the source need not exist.
func (m *Manager) rename(req *dispatchv1.RenameVolumeRequest, x id.ID) (kept bool, err error) {
	name, source, keepAs := req.GetName(), req.GetSource(), req.GetKeepAs()
	if source == name {
		r, err := m.readSource(name, x)
		if err != nil || req.GetPrepare() {
			return false, err
		}
		return false, m.markSource(req, r)
	}
	if m.hasData(name, x) && !m.hasData(source, x) { // the leftover of a move has the same id as the moved data
		return m.hasDir(keepAs), m.publishNames()
	}
	occupied := m.hasDir(name)
	if occupied {
		err = m.checkKeepable(name, keepAs)
	}
	if err != nil || x.IsZero() {
		return occupied, err
	}
	r, err := m.readSource(source, x)
	if err == nil {
		err = m.checkRenamable(source, r)
	}
	switch {
	case err != nil:
		return false, err
	case req.GetPrepare():
		return occupied, syncDir(m.path(source))
	}
	if err := errors.Join(m.releaseSource(source), m.markSource(req, r)); err != nil {
		return false, err
	}
	if occupied {
		if err := m.keepAs(name, keepAs); err != nil {
			return false, err
		}
	}
	return m.hasDir(keepAs), m.renameDir(source, name)
}

// hasData reports whether the volume with the name has the data x.
func (m *Manager) hasData(name string, x id.ID) bool {
	r, err := m.read(name)
	return err == nil && r.ID == x.String()
}

// hasDir reports whether the directory of a volume may exist, with a record or without one.
func (m *Manager) hasDir(name string) bool {
	_, err := os.Lstat(m.path(name))
	return !errors.Is(err, fs.ErrNotExist)
}

// readSource returns the record of a volume that has the data x.
func (m *Manager) readSource(name string, x id.ID) (record, error) {
	r, err := m.read(name)
	if err != nil {
		return r, fmt.Errorf("volume %s: %w", name, err)
	}
	if r.ID != x.String() {
		return r, fmt.Errorf("volume %s has other data than its pin", name)
	}
	fault, err := m.dataFault(name, r)
	if fault != "" {
		return r, fmt.Errorf("volume %s has lost its data: %s", name, fault)
	}
	return r, err
}

// checkKeepable returns an error if the directory of a volume cannot get the name keepAs.
func (m *Manager) checkKeepable(name, keepAs string) error {
	if m.hasDir(keepAs) {
		return fmt.Errorf("the former data cannot get the name %s, which another volume has", keepAs)
	}
	r, _ := m.read(name) // a damaged volume is a reason for a restore
	if r.ID == "" {
		if err := m.checkPinned(); err != nil {
			return err
		}
	}
	return m.checkRenamable(name, r)
}

// checkRenamable returns an error if the data of a volume is on another file system, whose next mount would hide the new data.
func (m *Manager) checkRenamable(name string, r record) error {
	if len(r.Options) > 0 {
		return fmt.Errorf("volume %s cannot be renamed, because its options mount another file system", name)
	}
	point, err := mountIn(m.path(name))
	if point != "" {
		return fmt.Errorf("volume %s cannot be renamed while a disk is mounted at %s", name, point)
	}
	return err
}

// releaseSource ends the use of a source by its ended tasks, because a Detach during the rename would miss the volume.
func (m *Manager) releaseSource(name string) error {
	users, err := m.users(name)
	for _, task := range users {
		err = errors.Join(err, m.removeUser(name, task))
	}
	return err
}

// markSource writes the origin into the record r of a source. The new value of Copy protects the data from a removal that was
// meant for the former volume.
func (m *Manager) markSource(req *dispatchv1.RenameVolumeRequest, r record) error {
	r.Copy, r.Origin = id.New().String(), cmp.Or(originOf(req.GetOrigin()), r.Origin)
	if req.GetGeneration() != 0 { // an operator has accepted older data
		if err := m.raiseGeneration(req.GetSource(), r, req.GetGeneration()); err != nil {
			return err
		}
	}
	defer m.resetGeneration(req.GetName(), r)
	return errors.Join(m.write(req.GetSource(), r), m.storeState(req.GetSource()))
}

// keepAs renames a volume. One without an id gets one first, so that "ctl volume prune" keeps it.
func (m *Manager) keepAs(name, to string) error {
	r, err := m.read(name)
	if errors.Is(err, fs.ErrNotExist) {
		r, err = record{CreatedAt: time.Now().UTC()}, nil
	}
	if err == nil && r.ID == "" { // a damaged record stays as it is
		r.ID, r.Anonymous = id.New().String(), false
		if err := m.create(name, r); err != nil {
			return err
		}
	}
	return m.renameDir(name, to)
}

func (m *Manager) renameDir(from, to string) error {
	if err := os.Rename(m.path(from), m.path(to)); err != nil {
		return err
	}
	m.lost.Delete(from)
	return m.publishNames()
}

// publishNames writes the names of the volumes to the disk, and lets the node report them.
func (m *Manager) publishNames() error {
	defer wait.Notify(m.changed)
	parent, err := os.OpenRoot(m.dir)
	if err != nil {
		return err
	}
	return errors.Join(durable.SyncDir(parent), parent.Close())
}
