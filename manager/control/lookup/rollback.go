package lookup

import (
	"bytes"
	"fmt"
	"slices"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/filespec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rollout"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

var fileKinds = []modelv1.FileKind{modelv1.FileKind_FILE_KIND_SECRET, modelv1.FileKind_FILE_KIND_CONFIG}

// A Rollback is what a request for a rollback does to a service.
type Rollback struct {
	// Revision is the revision whose settings return.
	Revision uint64
	// Template has these settings, with the current data of secrets and configs. The caller must not change it.
	Template *modelv1.TaskTemplate
	// NeedsCopy is false if Template is that of the previous revision.
	NeedsCopy bool
	// KeepsRelease is true if the rollback only cancels an unfinished rotation or restart.
	KeepsRelease bool
	// Rotations are the rotations that the rollback cancels for all their services, for example "secret cert".
	Rotations []string
}

// RollbackOf returns what a rollback of a service would do now, or the reason for its refusal. A rollback cancels an unfinished
// change. Otherwise it returns to the previous release.
func RollbackOf(snap *store.Snapshot, svc *modelv1.Service) (Rollback, error) {
	x, _ := id.FromBytes(svc.GetId()) // the store has validated it
	target, previous := snap.Revision(x, svc.GetTarget()).GetTemplate(), snap.Revision(x, svc.GetPrevious()).GetTemplate()
	if err := refuseDuringRestore(snap, svc, target); err != nil {
		return Rollback{}, err
	}
	r := Rollback{Revision: svc.GetPrevious()}
	isUnfinished := rollout.CanBeCancelled(svc) || findFile(snap, target, isNextVersion) != nil
	if r.KeepsRelease = isUnfinished && previous != nil && SameRelease(snap, previous, target); !r.KeepsRelease {
		r.Revision = PreviousRelease(snap, svc)
	}
	if r.Revision == 0 && previous != nil && proto.Equal(previous, target) { // they differed only in ports that a rollback keeps
		return Rollback{Revision: svc.GetPrevious(), Template: previous}, nil
	}
	if r.Revision == 0 {
		return Rollback{}, refuseWithoutRelease(snap, svc, target)
	}
	r.Template, r.NeedsCopy = snap.Revision(x, r.Revision).GetTemplate(), r.Revision != svc.GetPrevious()
	if len(r.Template.GetSecrets())+len(r.Template.GetConfigs()) == 0 {
		return r, nil
	}
	r.Template = proto.CloneOf(r.Template)
	for _, kind := range fileKinds {
		for _, ref := range filespec.ReferencesOf(kind, r.Template) {
			object, current := filespec.Noun(kind)+" "+ref.GetName(), snap.NamedFile(kind, ref.GetName())
			if current == nil && r.Revision == svc.GetPrevious() { // the service has a claim for the removed data
				continue
			}
			if current == nil {
				return Rollback{}, rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "service %s: its previous release needs %s, which was removed", svc.GetSpec().GetName(), object),
					fmt.Sprintf("create it again with: ctl %s create %s FILE", filespec.Noun(kind), ref.GetName()))
			}
			if current.GetRotation().GetState() == modelv1.FileRotationState_FILE_ROTATION_STATE_UPDATING && !slices.Contains(r.Rotations, object) {
				r.Rotations = append(r.Rotations, object)
			}
			if f := versionAfterRollback(snap, svc, target, fileOf(snap, ref), current); !bytes.Equal(f.GetId(), ref.GetFile()) {
				ref.File, r.NeedsCopy = f.GetId(), true
			}
		}
	}
	return r, nil
}

// versionAfterRollback returns the version of a secret or config that a service with the template target gets in a rollback.
// The earlier revision had the version had, which is nil if it is deleted. current has the name now.
func versionAfterRollback(snap *store.Snapshot, svc *modelv1.Service, target *modelv1.TaskTemplate, had, current *modelv1.File) *modelv1.File {
	switch {
	case filespec.OfOtherReleases(had, current): // the config belongs to the release, but can have been rotated within that release
		isRotated := func(f *modelv1.File) bool {
			sameConfig := f.GetKind() == had.GetKind() && f.GetSpec().GetName() == had.GetSpec().GetName()
			return sameConfig && !filespec.OfOtherReleases(had, f) && f.GetNumber() > had.GetNumber()
		}
		if rotated := findFile(snap, target, isRotated); rotated != nil {
			return rotated
		}
		return had
	case had != nil && len(had.GetReplaces()) == 0 && current.GetDeployed() && rollout.CanBeCancelled(svc):
		return had // a deployment moves the name before its update, and the tasks that the update has not reached still use had
	}
	return current
}

// isNextVersion reports whether f is the new version of a rotation that has not ended.
func isNextVersion(f *modelv1.File) bool { return len(f.GetReplaces()) > 0 && !f.GetRemoving() }

// findFile returns the first stored secret or config of t that matches, or nil.
func findFile(snap *store.Snapshot, t *modelv1.TaskTemplate, matches func(*modelv1.File) bool) *modelv1.File {
	for _, kind := range fileKinds {
		for _, r := range filespec.ReferencesOf(kind, t) {
			if f := fileOf(snap, r); f != nil && matches(f) {
				return f
			}
		}
	}
	return nil
}

// refuseDuringRestore refuses a rollback while a failed rotation is being undone for the service. An operator who wants to
// cancel that rotation would otherwise lose the release.
func refuseDuringRestore(snap *store.Snapshot, svc *modelv1.Service, target *modelv1.TaskTemplate) error {
	if svc.GetPrevious() != 0 || svc.GetUpdate().GetState() != modelv1.UpdateState_UPDATE_STATE_ROLLBACK_STARTED {
		return nil
	}
	f := findFile(snap, target, filespec.IsRotating)
	if f == nil {
		return nil
	}
	name := svc.GetSpec().GetName()
	return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "service %s is already being rolled back, and the rotation of %s %s has not ended yet", name, filespec.Noun(f.GetKind()), f.GetSpec().GetName()),
		"to see the state of that rollback, run: ctl service ps "+name)
}

func refuseWithoutRelease(snap *store.Snapshot, svc *modelv1.Service, target *modelv1.TaskTemplate) error {
	name, reason := svc.GetSpec().GetName(), ""
	if svc.GetPrevious() != 0 {
		reason = ", because rotations and forced restarts do not count"
	}
	hint := "change it with: ctl service update " + name
	if f := findFile(snap, target, filespec.IsRotated); f != nil {
		hint = fmt.Sprintf("to undo a rotation, rotate again with the right data: ctl %s rotate %s FILE", filespec.Noun(f.GetKind()), f.GetSpec().GetName())
	}
	return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "service %s does not have a previous revision to roll back to%s", name, reason), hint)
}
