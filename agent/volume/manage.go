package volume

import (
	"bytes"
	"context"
	"errors"
	"io/fs"
	"slices"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/phrase"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/volumespec"
	"github.com/skep-project/skep/internal/wait"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// List returns the volumes of this host, sorted by name.
func (m *Manager) List(ctx context.Context, req *dispatchv1.ListVolumesRequest) (*dispatchv1.ListVolumesResponse, error) {
	names, err := m.names()
	if err != nil {
		return nil, err
	}
	resp := &dispatchv1.ListVolumesResponse{}
	for _, name := range names {
		if len(req.GetNames()) > 0 && !slices.Contains(req.GetNames(), name) {
			continue
		}
		v, err := m.describe(ctx, name, req.GetSizes())
		if errors.Is(err, fs.ErrNotExist) { // deleted in the meantime
			continue
		}
		if err != nil {
			return nil, err
		}
		resp.Volumes = append(resp.Volumes, v)
	}
	return resp, nil
}

// describe returns a volume as managers see it.
func (m *Manager) describe(ctx context.Context, name string, size bool) (*modelv1.NodeVolume, error) {
	r, err := m.read(name)
	if err != nil {
		return nil, err
	}
	users, err := m.users(name)
	if err != nil {
		return nil, err
	}
	v := &modelv1.NodeVolume{
		Name: name, CreatedAt: r.CreatedAt.UnixNano(), Labels: r.Labels, Options: volumespec.VisibleOptions(r.Options),
		Path: m.path(name, dataDir), Anonymous: r.Anonymous, Copy: r.copyID(), Unused: m.isUnused(name, r), Origin: r.Origin.message(),
		Kept: r.keptMessage(),
	}
	if x, err := id.Parse(r.ID); err == nil {
		v.Id = x.Bytes()
	}
	for _, task := range users {
		v.Tasks = append(v.Tasks, task.Bytes())
	}
	if size {
		v.Size, err = m.sizes.of(ctx, v.GetPath())
	}
	return v, err
}

// Create creates a volume. If it exists, Create returns it unchanged, except that a pinned one gets its
// id, if it has none or has lost its data.
func (m *Manager) Create(ctx context.Context, req *dispatchv1.CreateVolumeRequest) (*dispatchv1.CreateVolumeResponse, error) {
	name := req.GetName()
	if err := errors.Join(volumespec.ValidateName(name), volumespec.ValidateDriver("", req.GetOptions())); err != nil {
		return nil, rpc.Errorf(errdefs.ErrInvalidArgument, "%v", err)
	}
	leave, err := m.locks.Lock(ctx, name)
	if err != nil {
		return nil, err
	}
	defer leave()
	r, err := m.read(name)
	if errors.Is(err, fs.ErrNotExist) {
		r = record{CreatedAt: time.Now().UTC(), Labels: req.GetLabels(), Options: req.GetOptions(), Unused: true}
		err = m.create(name, r)
	}
	if x, invalid := id.FromBytes(req.GetId()); err == nil && invalid == nil && !x.IsZero() && m.acceptsPin(name, r) {
		err = m.pin(name, &r, x)
	}
	if err != nil {
		return nil, err
	}
	v, err := m.describe(ctx, name, false)
	return &dispatchv1.CreateVolumeResponse{Volume: v}, err
}

// Remove deletes a volume with its data, unless tasks use it that are not in the request.
func (m *Manager) Remove(ctx context.Context, req *dispatchv1.RemoveVolumeRequest) (*dispatchv1.RemoveVolumeResponse, error) {
	name := req.GetName()
	if err := volumespec.ValidateName(name); err != nil {
		return nil, rpc.Errorf(errdefs.ErrInvalidArgument, "%v", err)
	}
	leave, err := m.locks.Lock(ctx, name)
	if err != nil {
		return nil, err
	}
	defer leave()
	r, err := m.read(name)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, rpc.Errorf(errdefs.ErrNotFound, "volume %s not found", name)
	}
	if err != nil {
		return nil, err
	}
	if !bytes.Equal(r.copyID(), req.GetCopy()) {
		return nil, rpc.Errorf(errdefs.ErrFailedPrecondition, "volume %s was moved to this node in the meantime", name)
	}
	user, err := m.userExcept(name, req.GetEnded())
	switch {
	case err != nil:
		return nil, err
	case !user.IsZero():
		return nil, rpc.Errorf(errdefs.ErrFailedPrecondition, "%s", phrase.VolumeInUse(name, "task "+user.String()))
	}
	if err := m.checkDisks(name, r); err != nil {
		return nil, err
	}
	defer wait.Notify(m.changed)
	if r.isKept() || r.isKeepable() && m.isWritten(ctx, name, r) {
		return &dispatchv1.RemoveVolumeResponse{}, m.deleteWritten(ctx, verdict{name, reasonRemoved}, r, time.Now())
	}
	return &dispatchv1.RemoveVolumeResponse{}, m.delete(name, r)
}

// checkDisks returns an error if an operator has mounted a file system in a volume, whose directory then cannot be deleted.
func (m *Manager) checkDisks(name string, r record) error {
	if err := m.unmount(name, r.Options); err != nil {
		return err
	}
	point, err := mountIn(m.path(name))
	if point == "" {
		return err
	}
	return rpc.Errorf(errdefs.ErrFailedPrecondition, "volume %s cannot be deleted while a disk is mounted in it; on its node, first run: umount %s", name, point)
}
