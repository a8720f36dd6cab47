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
		if r := snap.Revision(x, number); r != nil && !SameRelease(snap, r.GetTemplate(), target) {
			return number
		}
	}
	return 0
}

// SameRelease reports whether two templates differ at most in rotations and forced restarts.
func SameRelease(snap *store.Snapshot, a, b *modelv1.TaskTemplate) bool {
	if a.GetContainer().GetImage() != b.GetContainer().GetImage() { // the usual case needs no copies
		return false
	}
	for _, r := range a.GetConfigs() {
		for _, other := range b.GetConfigs() {
			if r.GetTarget() == other.GetTarget() && filespec.OfOtherReleases(fileOf(snap, r), fileOf(snap, other)) {
				return false
			}
		}
	}
	return filespec.DifferOnlyInVersions(a, b)
}

// fileOf returns the version to which r refers, or nil if it is deleted.
func fileOf(snap *store.Snapshot, r *modelv1.FileReference) *modelv1.File {
	x, _ := id.FromBytes(r.GetFile()) // a zero id matches no file
	return snap.File(x)
}

// ConfigsOfPreviousRelease returns the configs that a deployment has replaced since the previous release of a service. A
// rollback to that release needs their data.
func ConfigsOfPreviousRelease(snap *store.Snapshot, svc *modelv1.Service) (out []*modelv1.FileReference) {
	x, _ := id.FromBytes(svc.GetId()) // the store has validated it
	for _, r := range snap.Revision(x, svc.GetPreviousRelease()).GetTemplate().GetConfigs() {
		if filespec.OfOtherReleases(fileOf(snap, r), snap.NamedFile(modelv1.FileKind_FILE_KIND_CONFIG, r.GetName())) {
			out = append(out, r)
		}
	}
	return out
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

// OutdatedFiles returns the secrets and configs of which t has an older version, as after a failed deployment. It leaves out those
// with a rotation in progress, because the rotation updates every service.
func OutdatedFiles(snap *store.Snapshot, t *modelv1.TaskTemplate) (out []OutdatedFile) {
	for _, kind := range fileKinds {
		for _, r := range filespec.ReferencesOf(kind, t) {
			if !fileOf(snap, r).GetRemoving() { // it is the current version, or the next one
				continue
			}
			current := snap.NamedFile(kind, r.GetName())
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
