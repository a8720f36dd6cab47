package control

import (
	"bytes"
	"cmp"
	"slices"

	"github.com/skep-project/skep/internal/filespec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// firstVersion returns the id of the first version of a secret or config.
func firstVersion(f *modelv1.File) id.ID {
	if len(f.GetFirst()) > 0 {
		return id.Of(f.GetFirst())
	}
	return id.Of(f.GetId())
}

// fileNumber returns the number of a version, from 1.
func fileNumber(f *modelv1.File) uint64 { return max(f.GetNumber(), 1) }

// versions returns the ids of all stored versions of f, and that of the first one.
func (fileType) versions(snap *store.Snapshot, f *modelv1.File) (all []id.ID) {
	for later := range snap.LaterVersions(firstVersion(f)) {
		all = append(all, id.Of(later.GetId()))
	}
	return append(all, firstVersion(f))
}

// A fileUser is a service whose template refers to versions of a secret or config.
type fileUser struct {
	service *modelv1.Service
	// versions are the ids of these versions, each one once.
	versions []id.ID
}

// users returns the services that should run with one of the versions, by name. Services that are
// being removed do not count, nor do one-off jobs: they keep their version, and their claims keep its data.
// The records of deployments have claims too, and are not users.
func (ft fileType) users(snap *store.Snapshot, versions []id.ID) (out []fileUser) {
	seen := make(map[id.ID]bool)
	for _, x := range versions {
		for c := range snap.ClaimsOn(store.InUse(ft.storeKind()), x.String()+"/") {
			owner := id.Of(c.GetOwner())
			svc := snap.Service(owner)
			if svc == nil || seen[owner] || svc.GetRemoving() || svc.GetOneOff() != nil {
				continue
			}
			seen[owner] = true
			u := fileUser{service: svc}
			for _, r := range filespec.ReferencesOf(ft.kind, snap.Revision(owner, svc.GetTarget()).GetTemplate()) {
				if used := id.Of(r.GetFile()); slices.Contains(versions, used) && !slices.Contains(u.versions, used) {
					u.versions = append(u.versions, used)
				}
			}
			if len(u.versions) > 0 {
				out = append(out, u)
			}
		}
	}
	slices.SortFunc(out, func(a, b fileUser) int {
		return cmp.Or(cmp.Compare(a.service.GetSpec().GetName(), b.service.GetSpec().GetName()), bytes.Compare(a.service.GetId(), b.service.GetId()))
	})
	return out
}

// userViews returns the services that use the versions of f, as the API shows them.
func (ft fileType) userViews(snap *store.Snapshot, f *modelv1.File, versions []id.ID) (out []*controlv1.FileUser) {
	for _, u := range ft.users(snap, versions) {
		for _, x := range u.versions {
			out = append(out, &controlv1.FileUser{
				File: f.GetId(), Service: u.service.GetId(), Name: u.service.GetSpec().GetName(), Number: fileNumber(snap.File(x)),
			})
		}
	}
	return out
}
