package lookup

import (
	"slices"

	"github.com/skep-project/skep/internal/filespec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// PreviousRelease returns the revision to which a rollback of a service would lead if no secret or config had been rotated
// since its last update. It returns 0 if the managers know no such revision.
func PreviousRelease(snap *store.Snapshot, svc *modelv1.Service) uint64 {
	x, _ := id.FromBytes(svc.GetId()) // the store has validated it
	target := snap.Revision(x, svc.GetTarget()).GetTemplate()
	for _, number := range []uint64{svc.GetPrevious(), svc.GetPreviousRelease()} {
		if r := snap.Revision(x, number); r != nil && !filespec.SameRelease(r.GetTemplate(), target) {
			return number
		}
	}
	return 0
}

// CurrentFile returns the version of a secret or config that has the name, or nil.
func CurrentFile(snap *store.Snapshot, kind modelv1.FileKind, name string) *modelv1.File {
	claim := store.ClaimConfigName
	if kind == modelv1.FileKind_FILE_KIND_SECRET {
		claim = store.ClaimSecretName
	}
	if x, held := snap.Holder(claim, name); held {
		return snap.File(x)
	}
	return nil
}

// An OutdatedFile is a secret or config of which a template has an older version than the current one.
type OutdatedFile struct {
	// Object is, for example, "secret cert".
	Object string
	// Current is the version that has the name.
	Current *modelv1.File
	// Flags are those of "ctl service update" that replace the older version, each followed by its value.
	Flags []string
}

// OutdatedFiles returns the secrets and configs of which t has an older version, as after a rollback. It leaves out those
// with a rotation in progress, because the rotation updates every service.
func OutdatedFiles(snap *store.Snapshot, t *modelv1.TaskTemplate) (out []OutdatedFile) {
	for _, kind := range []modelv1.FileKind{modelv1.FileKind_FILE_KIND_SECRET, modelv1.FileKind_FILE_KIND_CONFIG} {
		for _, r := range filespec.ReferencesOf(kind, t) {
			used, _ := id.FromBytes(r.GetFile()) // a zero id matches no file
			if !snap.File(used).GetRemoving() {  // it is the current version, or the next one
				continue
			}
			current := CurrentFile(snap, kind, r.GetName())
			if current == nil || current.GetRotation().GetState() == modelv1.FileRotationState_FILE_ROTATION_STATE_UPDATING {
				continue
			}
			object := filespec.Noun(kind) + " " + r.GetName()
			if !slices.ContainsFunc(out, func(o OutdatedFile) bool { return o.Object == object }) {
				out = append(out, OutdatedFile{Object: object, Current: current, Flags: filespec.RenewFlags(t, kind, r.GetName())})
			}
		}
	}
	return out
}
