// Package clustervolumes serves the methods of the control API for cluster volumes, and has the rules for the services that
// mount them or run their drivers. The Server of package control embeds the one of New, and its admission calls CheckService.
//
// The methods only write records. Package manager/clustervolume calls the drivers and finds what a volume waits for; this
// package words that for users.
//
// Invariants:
//
//   - The cluster volumes of each revision that can run exist, and only exclusive services write to one with failover.
//   - Only RemoveClusterVolume leads to the deletion of data, and only with the whole name or id.
//   - No request takes a volume from a node that is in contact and has it mounted.
package clustervolumes

import (
	"context"
	"errors"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/control/request"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// Config configures a Server. All fields are required.
type Config struct {
	// DB reads and changes the cluster state.
	DB *store.DB
	// FindSecret returns the secret to which ref refers.
	FindSecret func(snap *store.Snapshot, ref string) (*modelv1.File, error)
}

// A Server serves the methods of the control API for cluster volumes, except the list. It has no state of its own.
type Server struct{ cfg Config }

// New returns a Server.
func New(cfg Config) *Server { return &Server{cfg} }

// Find returns the cluster volume with the whole name or id.
func Find(snap *store.Snapshot, ref string) (*modelv1.ClusterVolume, error) {
	if x, err := id.Parse(ref); err == nil && snap.ClusterVolume(x) != nil {
		return snap.ClusterVolume(x), nil
	}
	if v := snap.ClusterVolumeByName(ref); v != nil {
		return v, nil
	}
	return nil, notFound(ref)
}

func notFound(ref string) error {
	return rpc.Refuse(rpc.Errorf(errdefs.ErrNotFound, "volume %.255s not found among the cluster volumes", ref), `"ctl volume ls --cluster" lists them`)
}

// GetClusterVolume returns one cluster volume.
func (s *Server) GetClusterVolume(_ context.Context, msg *controlv1.GetClusterVolumeRequest) (*controlv1.GetClusterVolumeResponse, error) {
	view, err := s.view(msg.GetRef())
	if err != nil {
		return nil, err
	}
	return &controlv1.GetClusterVolumeResponse{Volume: view}, nil
}

func (s *Server) view(ref string) (*controlv1.ClusterVolumeView, error) {
	snap := s.cfg.DB.Snapshot()
	v, err := Find(snap, ref)
	if err != nil {
		return nil, err
	}
	return NewViewer(snap).View(v), nil
}

// A volumeRequest changes one existing volume.
type volumeRequest interface {
	request.Message
	GetRef() string
}

// change runs fn with a copy of the volume of msg, see [request.Change].
func (s *Server) change(ctx context.Context, msg volumeRequest, fn func(*store.Tx, *modelv1.ClusterVolume) error) error {
	find := func(snap *store.Snapshot) (id.ID, error) {
		v, err := Find(snap, msg.GetRef())
		return id.Of(v.GetId()), err
	}
	_, err := request.Change(ctx, s.cfg.DB, msg, find, func(tx *store.Tx, x id.ID) error {
		if v := tx.ClusterVolume(x); v != nil {
			return fn(tx, proto.CloneOf(v))
		}
		return notFound(msg.GetRef())
	})
	return err
}

// serialize makes the change of the volume with a name conflict with each concurrent request that passes serialize or
// serializeService. These requests check each other's objects, but write no common one.
func serialize(tx *store.Tx, volume string) error {
	if team := tx.TeamOf(volume); team != nil {
		return errors.Join(tx.RenewAdmissionRules(), tx.RenewTeamUse(team))
	}
	return tx.RenewAdmissionRules()
}

// serializeService is serialize for a service. A team may write only its own claim, and mounts only its own volumes.
func serializeService(tx *store.Tx, service string) error {
	if team := tx.TeamOf(service); team != nil {
		return tx.RenewTeamUse(team)
	}
	return tx.RenewAdmissionRules()
}

// refuse returns an ErrFailedPrecondition with a hint.
func refuse(hint, format string, args ...any) error {
	return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, format, args...), hint)
}
