package control

import (
	"bytes"
	"path"
	"slices"
	"strings"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/faults"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	// maxServiceFiles limits the secrets and configs of a service. Each is a mount in the
	// container.
	maxServiceFiles = 256
	// defaultFileMode is Docker's.
	defaultFileMode = 0o444
	maxFileMode     = 0o7777
)

// references returns the secrets or configs of a template.
func (ft fileType) references(t *modelv1.TaskTemplate) []*modelv1.FileReference {
	if ft.kind == modelv1.FileKind_FILE_KIND_SECRET {
		return t.GetSecrets()
	}
	return t.GetConfigs()
}

func refersTo(all []*modelv1.FileReference, x id.ID) bool {
	return slices.ContainsFunc(all, func(r *modelv1.FileReference) bool { return bytes.Equal(r.GetFile(), x[:]) })
}

// resolveFiles completes the references of a new template to secrets and configs. The caller must
// own tpl. before is the template that the service has now, nil for a new service. The transaction
// then depends on the secrets and configs, so that no other one removes them.
func resolveFiles(tx *store.Tx, service string, tpl, before *modelv1.TaskTemplate) error {
	return checkFiles(service, tpl, func(ft fileType, r *modelv1.FileReference) error { return ft.resolve(tx, r, ft.references(before)) })
}

// checkFiles validates the references of a template to secrets and configs, after resolve has completed each.
func checkFiles(service string, tpl *modelv1.TaskTemplate, resolve func(fileType, *modelv1.FileReference) error) error {
	var f faults.List
	var missing []error
	count := len(tpl.GetSecrets()) + len(tpl.GetConfigs())
	f.Check(count <= maxServiceFiles, "%d secrets and configs: at most %d", count, maxServiceFiles)
	targets := make(map[string]string)
	for _, m := range tpl.GetContainer().GetMounts() {
		targets[path.Clean(m.GetTarget())] = "a mount"
	}
	for _, ft := range []fileType{secrets, configs} {
		for _, r := range ft.references(tpl) {
			if err := resolve(ft, r); err != nil {
				missing = append(missing, err)
				continue
			}
			validateFileReference(&f, ft, r)
			other := targets[r.GetTarget()]
			f.Check(other == "", "%s and %s %s have the same target %s", other, ft.name, r.GetName(), r.GetTarget())
			targets[r.GetTarget()] = ft.name + " " + r.GetName()
		}
	}
	return joinRefusals(append(missing, f.Err("service "+service))...)
}

// resolve fills in the id and the name of the secret or config to which r refers. before are the
// references that the service has now: it can keep one that was removed.
func (ft fileType) resolve(tx *store.Tx, r *modelv1.FileReference, before []*modelv1.FileReference) error {
	ref := r.GetName()
	if len(r.GetFile()) > 0 {
		ref = idOf(r.GetFile()).String()
	}
	f, err := ft.find(tx.Snapshot, ref)
	if err != nil {
		return err
	}
	x := idOf(f.GetId())
	if f.GetRemoving() && !refersTo(before, x) {
		return rpc.Errorf(errdefs.ErrNotFound, "%s %s was removed", ft.name, f.GetSpec().GetName())
	}
	r.File, r.Name, r.Template = f.GetId(), f.GetSpec().GetName(), f.GetSpec().GetTemplateDriver() != ""
	tx.Expect(ft.storeKind(), x.Bytes(), tx.Base().Version(ft.storeKind(), x.Bytes()))
	return nil
}

// validateFileReference validates r, whose name is known, and fills in the defaults.
func validateFileReference(f *faults.List, ft fileType, r *modelv1.FileReference) {
	if r.GetTarget() == "" {
		r.Target = r.GetName()
	}
	typed := r.GetTarget()
	if !path.IsAbs(typed) {
		r.Target = path.Join(ft.dir, typed)
	}
	r.Target = path.Clean(r.GetTarget())
	below := strings.TrimSuffix(ft.dir, "/") + "/"
	_, last := path.Split(typed)
	isDir := last == "" || last == "." || last == ".."
	f.Check(!isDir, "%s %s: target %q is a directory: add the name of the file", ft.name, r.GetName(), faults.Truncate(typed))
	f.Check(isDir || (path.IsAbs(typed) || strings.HasPrefix(r.GetTarget(), below)) && !strings.ContainsRune(typed, 0),
		"%s %s: target %q: want the path of a file, absolute or below %s", ft.name, r.GetName(), faults.Truncate(typed), ft.dir)
	if r.Mode == nil {
		r.Mode = new(uint32(defaultFileMode))
	}
	f.Check(r.GetMode() <= maxFileMode, "%s %s: mode %o: want at most %o", ft.name, r.GetName(), r.GetMode(), maxFileMode)
}

// claimFiles makes the claims of a service equal to the secrets and configs of the revisions that
// it may run. While such a claim exists, the store keeps their data.
func claimFiles(tx *store.Tx, svc *modelv1.Service) error {
	x, revisions := idOf(svc.GetId()), usedRevisions(tx.Snapshot, svc)
	for _, ft := range []fileType{secrets, configs} {
		var used []id.ID
		for _, number := range revisions {
			for _, r := range ft.references(tx.Revision(x, number).GetTemplate()) {
				used = append(used, idOf(r.GetFile()))
			}
		}
		if err := claimUsed(tx, ft.storeKind(), x, used); err != nil {
			return err
		}
	}
	return nil
}
