package control

import (
	"bytes"
	"cmp"
	"context"
	"crypto/subtle"
	"errors"
	"slices"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/filespec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/control/clustervolumes"
	"github.com/skep-project/skep/manager/control/lookup"
	"github.com/skep-project/skep/manager/control/teams"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// CompareFile returns the stored version of a secret or config that has the data of the request.
func (s *Server) CompareFile(ctx context.Context, msg *controlv1.CompareFileRequest) (*controlv1.CompareFileResponse, error) {
	snap, ft := s.snapshot(), fileTypeOf(msg.GetKind())
	named, err := findNamed(snap, msg.GetKind(), msg.GetRef())
	if err != nil {
		return nil, err
	}
	// A deployment then stops before its first change.
	if _, err := snap.Try(func(tx *store.Tx) error { return checkBackupSecret(ctx, tx, named, msg.GetData()) }); err != nil {
		return nil, err
	}
	return &controlv1.CompareFileResponse{Version: ft.versionWithData(snap, named, msg.GetData()).GetId()}, nil
}

// DeployFile gives the name of a secret or config to a version with the data of the request, and changes no service. Its
// errors never contain the data.
func (s *Server) DeployFile(ctx context.Context, msg *controlv1.DeployFileRequest) (*controlv1.DeployFileResponse, error) {
	ft, data := fileTypeOf(msg.GetKind()), msg.GetData()
	choose := func(snap *store.Snapshot) (id.ID, error) {
		named, err := findNamed(snap, msg.GetKind(), msg.GetRef())
		if err != nil {
			return id.ID{}, err
		}
		if stored := ft.versionWithData(snap, named, data); stored != nil {
			return id.Of(stored.GetId()), nil
		}
		return id.New(), filespec.Check(ft.kind, named.GetSpec(), data)
	}
	a, err := s.change(ctx, msg, choose, func(tx *store.Tx, next id.ID) error {
		named, err := findNamed(tx.Snapshot, msg.GetKind(), msg.GetRef())
		if err != nil {
			return err
		}
		if err := checkBackupSecret(ctx, tx, named, data); err != nil {
			return err
		}
		switch {
		case id.Of(named.GetId()) == next:
			return markDeployed(tx, named)
		case subtle.ConstantTimeCompare(named.GetData(), data) == 1: // another deployment has just stored the same data
			return unchangedError{id.Of(named.GetId())}
		case !bytes.Equal(named.GetId(), msg.GetReplaces()):
			return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "%s %s: another deployment or a rotation has just replaced its data", ft.name, named.GetSpec().GetName()),
				"see what differs now with: ctl stack diff -c FILE STACK")
		}
		if err := ft.checkVariables(ctx, tx.Snapshot, named, data); err != nil {
			return err
		}
		return ft.deployVersion(tx, named, &modelv1.File{Id: next.Bytes(), Data: data}, 0)
	})
	if same, unchanged := errors.AsType[unchangedError](err); unchanged {
		a.Object, err = same.version, nil
	}
	return &controlv1.DeployFileResponse{Id: a.Object.Bytes()}, err
}

// tryVersion is DeployFile for a dry run. unwritten is the size of the data that the dry run has left out so far.
func tryVersion(tx *store.Tx, v *controlv1.TrialVersion, unwritten int) error {
	named, err := findNamed(tx.Snapshot, v.GetKind(), v.GetRef())
	if err != nil {
		return err
	}
	ft, next := fileTypeOf(v.GetKind()), id.Of(v.GetVersion())
	if next == id.Of(named.GetId()) {
		return nil
	}
	if !slices.Contains(ft.versions(tx.Snapshot, named), next) {
		next = id.New()
	}
	if tx.File(next) == nil {
		unwritten += int(v.GetSize())
	}
	return ft.deployVersion(tx, named, &modelv1.File{Id: next.Bytes()}, unwritten)
}

// findNamed returns the version of a secret or config that has the name, for a deployment.
func findNamed(snap *store.Snapshot, kind modelv1.FileKind, ref string) (*modelv1.File, error) {
	if store.KindOfFile(kind) == 0 {
		return nil, rpc.Errorf(errdefs.ErrInvalidArgument, "file kind %d: want a secret or a config", kind)
	}
	ft := fileTypeOf(kind)
	f, err := ft.find(snap, ref)
	if err == nil && (f.GetRemoving() || len(f.GetReplaces()) > 0) {
		return nil, lookup.NotFound(ft.name, ref)
	}
	return f, err
}

// versionWithData returns the stored version of named that has the data, or nil. It prefers named, and then the newest one.
func (ft fileType) versionWithData(snap *store.Snapshot, named *modelv1.File, data []byte) (found *modelv1.File) {
	for _, x := range ft.versions(snap, named) {
		f := snap.File(x)
		switch {
		case f == nil || subtle.ConstantTimeCompare(f.GetData(), data) == 0:
		case x == id.Of(named.GetId()):
			return f
		case found == nil || f.GetNumber() > found.GetNumber():
			found = f
		}
	}
	return found
}

// markDeployed records that the stack files have the data of f, so that its rotation needs no protection any more.
func markDeployed(tx *store.Tx, f *modelv1.File) error {
	if f.GetDeployed() {
		return nil
	}
	f = store.WithoutData(f)
	f.Deployed = true
	return tx.PutFile(f)
}

// deployVersion moves the name from named to next, which has an id and the data. If a version with that id is stored, it
// gets the name again, so that the services that have kept it need no update. unwritten is as in tryVersion.
func (ft fileType) deployVersion(tx *store.Tx, named, next *modelv1.File, unwritten int) error {
	name, x := named.GetSpec().GetName(), id.Of(next.GetId())
	if err := cmp.Or(ft.refuseRotating(named), clustervolumes.CheckSecretDeployment(tx.Snapshot, named)); err != nil {
		return err
	}
	stored := tx.File(x)
	countsForTeam := stored != nil && !teams.OnlyHistoryKeeps(tx.Snapshot, stored)
	if stored != nil {
		next = store.WithoutData(stored)
		next.Removing, next.Replaces, next.Rotation = false, nil, nil
	} else {
		if err := checkTotal(tx.Snapshot, len(next.GetData())+unwritten); err != nil {
			return err
		}
		if x != firstVersion(named) { // the first version can have been deleted since the caller found it
			next.First = firstVersion(named).Bytes()
		}
		if ft == configs {
			next.Release = next.GetId()
		}
	}
	next.Kind, next.Spec, next.Number, next.Deployed = ft.kind, named.GetSpec(), fileNumber(named)+1, true
	former := store.WithoutData(named)
	former.Rotation = nil
	err := errors.Join(tx.Release(ft.claim, name, id.Of(named.GetId())), tx.Claim(ft.claim, name, x), tx.PutFile(next), ft.retire(tx, former))
	if err != nil || countsForTeam {
		return err
	}
	return teams.AdmitVersion(tx, ft.name, name, unwritten)
}
