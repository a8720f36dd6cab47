package control

import (
	"bytes"
	"slices"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/filespec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/control/lookup"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func refersTo(all []*modelv1.FileReference, x id.ID) bool {
	return slices.ContainsFunc(all, func(r *modelv1.FileReference) bool { return bytes.Equal(r.GetFile(), x[:]) })
}

// resolveFiles completes the references of a new template to secrets and configs. The caller must
// own tpl. before is the template that the service has now, nil for a new service. The transaction
// then depends on the secrets and configs, so that no other one removes them.
func resolveFiles(tx *store.Tx, service string, tpl, before *modelv1.TaskTemplate) error {
	return filespec.CompleteReferences(service, tpl, func(kind modelv1.FileKind, r *modelv1.FileReference) error {
		return fileTypeOf(kind).resolve(tx, r, filespec.ReferencesOf(kind, before))
	})
}

// resolve fills in the id and the name of the secret or config to which r refers. before are the
// references that the service has now: it can keep one that was removed.
func (ft fileType) resolve(tx *store.Tx, r *modelv1.FileReference, before []*modelv1.FileReference) error {
	ref := r.GetName()
	if len(r.GetFile()) > 0 {
		ref = id.Of(r.GetFile()).String()
	}
	f, err := ft.find(tx.Snapshot, ref)
	if err != nil {
		return err
	}
	x := id.Of(f.GetId())
	if f.GetRemoving() && !refersTo(before, x) {
		return rpc.Errorf(errdefs.ErrNotFound, "%s %s was removed", ft.name, f.GetSpec().GetName())
	}
	r.File, r.Name, r.Template = f.GetId(), f.GetSpec().GetName(), f.GetSpec().GetTemplateDriver() != ""
	tx.Expect(ft.storeKind(), x.Bytes(), tx.Base().Version(ft.storeKind(), x.Bytes()))
	return nil
}

// claimFiles makes the claims of a service equal to the secrets and configs of the revisions that
// it may run, and the configs that only its previous release has. While such a claim exists, the store keeps their data.
func claimFiles(tx *store.Tx, svc *modelv1.Service) error {
	x, revisions := id.Of(svc.GetId()), lookup.UsedRevisions(tx.Snapshot, svc)
	for _, ft := range []fileType{secrets, configs} {
		var used []id.ID
		for _, number := range revisions {
			for _, r := range filespec.ReferencesOf(ft.kind, tx.Revision(x, number).GetTemplate()) {
				used = append(used, id.Of(r.GetFile()))
			}
		}
		if ft == configs {
			for _, r := range lookup.ConfigsOfPreviousRelease(tx.Snapshot, svc) {
				used = append(used, id.Of(r.GetFile()))
			}
		}
		if err := claimUsed(tx, ft.storeKind(), x, used); err != nil {
			return err
		}
	}
	return nil
}
