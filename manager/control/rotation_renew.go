package control

import (
	"bytes"
	"cmp"
	"slices"

	"github.com/skep-project/skep/internal/filespec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/control/lookup"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// renewEarlierRevisions gives the next version to the revisions to which services can return, as the rotation completes. The
// planner rolls a failed update back without an admission, and the update can have removed the secret or config from the target.
func (r rotation) renewEarlierRevisions() error {
	var services []id.ID
	for _, version := range r.kind.versions(r.tx.Snapshot, r.next) {
		for c := range r.tx.ClaimsOn(store.InUse(r.kind.storeKind()), version.String()+"/") {
			if owner := id.Of(c.GetOwner()); r.tx.Service(owner) != nil { // the record of a deployment keeps its version
				services = append(services, owner)
			}
		}
	}
	slices.SortFunc(services, func(a, b id.ID) int { return bytes.Compare(a[:], b[:]) })
	for _, x := range slices.Compact(services) {
		svc := r.tx.Service(x)
		if svc.GetRemoving() || !r.isReplaced(svc, svc.GetCurrent()) && !r.isReplaced(svc, svc.GetPrevious()) {
			continue
		}
		a := newAdmission(r.tx, x, fileRotation)
		a.chooseTarget = func() (err error) {
			copies := map[uint64]uint64{}
			for _, number := range []*uint64{&a.svc.Previous, &a.svc.Current} {
				if copies[*number] == 0 && r.isReplaced(svc, *number) {
					if copies[*number], err = a.putRevision(&modelv1.Revision{Template: r.withVersion(a.templateOf(*number), r.next)}); err != nil {
						return err
					}
				}
				*number = cmp.Or(copies[*number], *number)
			}
			return nil
		}
		if err := a.admit(); err != nil {
			return err
		}
	}
	return nil
}

// isReplaced reports whether a revision of svc can become the target again, and has data that the rotation replaces.
func (r rotation) isReplaced(svc *modelv1.Service, revision uint64) bool {
	x := id.Of(svc.GetId())
	t, target := r.tx.Revision(x, revision).GetTemplate(), r.tx.Revision(x, svc.GetTarget()).GetTemplate()
	if revision == svc.GetTarget() || revision != svc.GetCurrent() && lookup.SameRelease(r.tx.Snapshot, t, target) {
		return false
	}
	return slices.ContainsFunc(filespec.ReferencesOf(r.kind.kind, t), func(ref *modelv1.FileReference) bool {
		f := r.tx.File(id.Of(ref.GetFile()))
		if f == nil || firstVersion(f) != firstVersion(r.next) || bytes.Equal(f.GetId(), r.next.GetId()) {
			return false
		}
		// The config of an earlier deployment stays with its release, unless this rotation has taken it from the service.
		return !filespec.OfOtherReleases(f, r.next) || filespec.DifferOnlyInVersions(t, target)
	})
}
