package control

import (
	"cmp"
	"context"
	"crypto/subtle"
	"errors"
	"fmt"
	"maps"
	"strings"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/faults"
	"github.com/skep-project/skep/internal/filespec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/control/clustervolumes"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/control/lookup"
	"github.com/skep-project/skep/manager/control/request"
	"github.com/skep-project/skep/manager/control/teams"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// These are the limits of all secrets and configs together.
const (
	// maxFilesBytes limits the data of all secrets and configs, which every manager has in memory
	// and in each snapshot.
	maxFilesBytes = 256 << 20
	maxFiles      = 20_000
)

// A fileType describes how secrets differ from configs.
type fileType struct {
	name  string // in messages and commands
	kind  modelv1.FileKind
	claim string // the kind of the claims on names
}

var (
	secrets = fileType{name: "secret", kind: modelv1.FileKind_FILE_KIND_SECRET, claim: store.ClaimSecretName}
	configs = fileType{name: "config", kind: modelv1.FileKind_FILE_KIND_CONFIG, claim: store.ClaimConfigName}
)

func fileTypeOf(kind modelv1.FileKind) fileType {
	if kind == secrets.kind {
		return secrets
	}
	return configs
}

// storeKind returns the kind of the objects in the store.
func (ft fileType) storeKind() logv1.Kind { return store.KindOfFile(ft.kind) }

// find returns the secret or config to which ref refers. One that was removed has no name, but its
// id is valid until it is deleted.
func (ft fileType) find(snap *store.Snapshot, ref string) (*modelv1.File, error) {
	if ref == "" {
		return nil, rpc.Errorf(errdefs.ErrInvalidArgument, "a %s must be named", ft.name)
	}
	if x, err := id.Parse(ref); err == nil {
		if f := snap.File(x); f.GetKind() == ft.kind {
			return f, nil
		}
	}
	if x, held := snap.Holder(ft.claim, ref); held {
		return snap.File(x), nil
	}
	var matches lookup.Matches[*modelv1.File]
	similar := ""
	for f := range snap.Files(ft.kind) {
		matches.Add(f, id.Of(f.GetId()), ref)
		if name := f.GetSpec().GetName(); strings.EqualFold(name, ref) && !f.GetRemoving() {
			similar = name
		}
	}
	f, err := matches.Single(snap, ft.name, ref)
	if errdefs.IsNotFound(err) && similar != "" {
		return nil, rpc.Refuse(rpc.Errorf(errdefs.ErrNotFound, "%s %s not found", ft.name, ref), fmt.Sprintf("there is a %s %s", ft.name, similar))
	}
	return f, err
}

// list returns the secrets or configs that match the filter, by id and without their data, and the
// start of the next page. users are the services that use them.
func (ft fileType) list(snap *store.Snapshot, f *controlv1.Filter, page *controlv1.Page) (files []*modelv1.File, users []*controlv1.FileUser, next []byte, err error) {
	if err := lookup.CheckFilter(ft.name+"s", f, "ids", "names", "labels"); err != nil {
		return nil, nil, nil, err
	}
	p := pager{page: page}
	for v := range snap.Files(ft.kind) {
		if p.skips(v.GetId()) || v.GetRemoving() || len(v.GetReplaces()) > 0 || !lookup.IDPasses(id.Of(v.GetId()), f.GetIds()) || !lookup.NamePasses(f.GetNames(), v.GetSpec().GetName()) ||
			!lookup.LabelsPass(v.GetSpec().GetLabels(), f.GetLabels()) {
			continue
		}
		v = store.WithoutData(v)
		if !p.addItem(v.GetId(), v) {
			break
		}
		files = append(files, v)
		users = append(users, ft.userViews(snap, v, ft.versions(snap, v))...)
	}
	return files, users, p.next, nil
}

// createFile creates a secret or config. Its errors never contain the data.
func (s *Server) createFile(ctx context.Context, ft fileType, msg request.Message, spec *modelv1.FileSpec, data []byte) ([]byte, error) {
	check := func(*store.Snapshot) (id.ID, error) { return id.New(), filespec.Check(ft.kind, spec, data) }
	a, err := s.change(ctx, msg, check, func(tx *store.Tx, x id.ID) error {
		return ft.create(tx, &modelv1.File{Id: x.Bytes(), Spec: spec, Data: data}, len(data))
	})
	return a.Object.Bytes(), err
}

// create stores f as a secret or config, if its name is free and the managers have room for size more bytes.
func (ft fileType) create(tx *store.Tx, f *modelv1.File, size int) error {
	name := f.GetSpec().GetName()
	if _, held := tx.Holder(ft.claim, name); held {
		return rpc.Refuse(rpc.Errorf(errdefs.ErrAlreadyExists, "%s %s already exists", ft.name, name),
			fmt.Sprintf("replace its data with: ctl %s rotate %s FILE", ft.name, name))
	}
	if err := cmp.Or(teams.CheckName(tx.Snapshot, ft.name, name), checkTotal(tx.Snapshot, size)); err != nil {
		return err
	}
	f.Kind = ft.kind
	if err := errors.Join(tx.Claim(ft.claim, name, id.Of(f.GetId())), tx.PutFile(f)); err != nil {
		return err
	}
	return teams.AdmitFile(tx, ft.name, f.GetSpec(), size-len(f.GetData()))
}

// checkTotal returns an error if the managers cannot store another secret or config of this size.
func checkTotal(snap *store.Snapshot, size int) error {
	if count, total := snap.Whole().FileTotals(); count >= maxFiles || total+size > maxFilesBytes {
		return rpc.Refuse(rpc.Errorf(errdefs.ErrResourceExhausted, "the swarm can store %d secrets and configs with %d MiB of data", maxFiles, maxFilesBytes>>20),
			"remove those that are not needed: ctl secret rm SECRET, ctl config rm CONFIG")
	}
	return nil
}

// updateFile replaces the labels of a secret or config. version is the one on which the change is
// based. sameData must be empty or the present data.
func (s *Server) updateFile(ctx context.Context, ft fileType, msg request.Message, ref string, version uint64, spec *modelv1.FileSpec, sameData []byte) ([]byte, error) {
	find := func(snap *store.Snapshot) (id.ID, error) { return idOrError(ft.find(snap, ref)) }
	a, err := s.change(ctx, msg, find, func(tx *store.Tx, x id.ID) error {
		f := tx.File(x)
		switch {
		case f == nil || f.GetRemoving():
			return lookup.NotFound(ft.name, ref)
		case f.GetMeta().GetVersion() != version:
			return request.OutOfSequence(ft.name+" "+ref, f.GetMeta().GetVersion(), version)
		case len(f.GetReplaces()) > 0 && (len(sameData) == 0 || len(spec.GetLabels()) > 0): // a next version has no labels, and can only be compared
			return ft.refuseRotating(f)
		case len(sameData) > 0 && subtle.ConstantTimeCompare(sameData, f.GetData()) == 0:
			return rpc.Refuse(rpc.Errorf(errdefs.ErrInvalidArgument, "%s %s: only its labels can change, and its data differs", ft.name, ref),
				fmt.Sprintf("replace its data in all services with: ctl %s rotate %s FILE", ft.name, f.GetSpec().GetName()))
		case spec.GetName() != "" && spec.GetName() != f.GetSpec().GetName():
			return rpc.Errorf(errdefs.ErrNotImplemented, "%s %s: only its labels can change", ft.name, ref)
		}
		var fs faults.List
		filespec.ValidateLabels(&fs, spec.GetLabels())
		if err := fs.Err(ft.name + " " + ref); err != nil {
			return err
		}
		if maps.Equal(f.GetSpec().GetLabels(), spec.GetLabels()) {
			return nil // as a second deployment of a stack requests it
		}
		next := store.WithoutData(f)
		next.Spec = proto.CloneOf(f.GetSpec())
		next.Spec.Labels = spec.GetLabels()
		if err := teams.Admit(tx, ft.name, next.GetSpec().GetName(), next.GetSpec()); err != nil {
			return err
		}
		return tx.PutFile(next)
	})
	return a.Object.Bytes(), err
}

// removeFile removes a secret or config that no service uses. Its name is free at once. While a
// rollback or the tasks of a removed service can need its data, the store keeps the data.
func (s *Server) removeFile(ctx context.Context, ft fileType, msg request.Message, ref string) (object []byte, warnings []string, err error) {
	find := func(snap *store.Snapshot) (id.ID, error) { return idOrError(ft.find(snap, ref)) }
	a, err := s.change(ctx, msg, find, func(tx *store.Tx, x id.ID) error {
		warnings = nil
		f := tx.File(x)
		if f == nil || f.GetRemoving() {
			return nil // already removed
		}
		if err := cmp.Or(ft.refuseRotating(f), clustervolumes.CheckSecretRemoval(tx.Snapshot, f), checkBackupLoginRemoval(tx, f)); err != nil {
			return err
		}
		name := f.GetSpec().GetName()
		used, err := servicesUsing(tx, ft.storeKind(), x, func(t *modelv1.TaskTemplate) bool { return refersTo(filespec.ReferencesOf(ft.kind, t), x) })
		if err != nil {
			return err
		}
		if users := ft.users(tx.Snapshot, ft.versions(tx.Snapshot, f)); len(users) > 0 {
			return refuseUsed(ft, name, users)
		}
		if len(used.previously) > 0 {
			warnings = []string{fmt.Sprintf("%s %s: its data is kept for a rollback of %s, until the next update", ft.name, name, display.ServiceNames(used.previously))}
		}
		if len(used.oldTasks) > 0 {
			warnings = append(warnings, fmt.Sprintf("%s %s: its data is kept for tasks of %s that have an older revision, until an update replaces them", ft.name, name, display.ServiceNames(used.oldTasks)))
		}
		for _, stack := range used.stacks {
			warnings = append(warnings, fmt.Sprintf("%s %s: its data is kept for a rollback of stack %s, until newer deployments replace that history", ft.name, name, stack))
		}
		return errors.Join(tx.Release(ft.claim, name, x), ft.retire(tx, f))
	})
	return a.Object.Bytes(), warnings, err
}

// retire deletes a secret or config without a name. While a service, a rollback, old tasks or the history of a stack can need
// its data, the store keeps it.
func (ft fileType) retire(tx *store.Tx, f *modelv1.File) error {
	x := id.Of(f.GetId())
	if _, err := servicesUsing(tx, ft.storeKind(), x, func(t *modelv1.TaskTemplate) bool { return refersTo(filespec.ReferencesOf(ft.kind, t), x) }); err != nil {
		return err
	}
	// A team does not see the history of other stacks, which can be older than the team.
	for c := range tx.Whole().ClaimsOn(store.InUse(ft.storeKind()), x.String()+"/") {
		key := store.ClaimKey(c.GetKind(), c.GetKey())
		tx.Expect(store.KindClaim, key, tx.Base().Whole().Version(store.KindClaim, key)) // if the claim ends first, nothing deletes the data
		f = store.WithoutData(f)
		f.Removing = true
		return tx.PutFile(f)
	}
	return tx.Delete(ft.storeKind(), x.Bytes())
}

// refuseUsed returns the error for the removal of a secret or config that services use.
func refuseUsed(ft fileType, name string, users []fileUser) error {
	services := make([]string, 0, len(users))
	for _, u := range users {
		services = append(services, u.service.GetSpec().GetName())
	}
	return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "%s %s is in use by %s", ft.name, name, display.ServiceNames(services)),
		fmt.Sprintf("remove it from the service with: ctl service update --%s-rm %s %s", ft.name, name, services[0]))
}
