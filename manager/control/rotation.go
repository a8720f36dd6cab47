package control

import (
	"bytes"
	"context"
	"crypto/subtle"
	"errors"
	"fmt"
	"log/slog"
	"slices"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/filespec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/placeholder"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/control/clustervolumes"
	"github.com/skep-project/skep/manager/control/lookup"
	"github.com/skep-project/skep/manager/control/request"
	"github.com/skep-project/skep/manager/control/teams"
	"github.com/skep-project/skep/manager/orchestrate"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A rotateRequest asks for the next version of a secret or config.
type rotateRequest interface {
	request.Message
	GetRef() string
	GetData() []byte
}

// An unchangedError discards the transaction of a rotation or a deployment, because a version has its data already.
type unchangedError struct{ version id.ID }

func (unchangedError) Error() string { return "the data has not changed" }

// rotateFile stores the next version of a secret or config and starts its rotation. The leader does
// the rest, see continueRotations. The errors never contain the data.
func (s *Server) rotateFile(ctx context.Context, ft fileType, msg rotateRequest, ifChanged bool) (*controlv1.RotateSecretResponse, error) {
	var x id.ID // of the version that has the name
	find := func(snap *store.Snapshot) (next id.ID, err error) {
		f, err := ft.findToRotate(ctx, snap, msg.GetRef())
		if err != nil {
			return id.ID{}, err
		}
		x = id.Of(f.GetId())
		return id.New(), filespec.Check(ft.kind, f.GetSpec(), msg.GetData())
	}
	a, err := s.change(ctx, msg, find, func(tx *store.Tx, next id.ID) error {
		f := tx.File(x)
		newest := newestVersion(tx.Snapshot, f)
		err := ft.startRotation(ctx, tx, f, next, msg)
		if err != nil && onlySupplies(ctx) { // no comparison: a supplier could test guesses that start no rotation
			return refusalForSupplier(err, f)
		}
		if ifChanged && newest != nil && subtle.ConstantTimeCompare(newest.GetData(), msg.GetData()) == 1 {
			return unchangedError{id.Of(newest.GetId())}
		}
		return err
	})
	same, unchanged := errors.AsType[unchangedError](err)
	if unchanged {
		a.Object = same.version
	} else if err != nil {
		return nil, err
	}
	resp := &controlv1.RotateSecretResponse{Id: a.Object.Bytes(), Unchanged: unchanged}
	snap := s.snapshot()
	next := snap.File(a.Object)
	users := ft.userViews(snap, next, ft.versions(snap, next))
	if unchanged {
		resp.Warnings = filespec.OlderVersionWarnings(next, users)
	}
	if !onlySupplies(ctx) {
		resp.Users = users
	} else if name := next.GetSpec().GetName(); len(resp.GetWarnings()) > 0 {
		resp.Warnings = []string{fmt.Sprintf("at least one service still uses an older version of secret %s; an operator finds it with: ctl secret inspect --pretty %s", name, name)}
	}
	return resp, nil
}

// newestVersion returns the version that the services of f have or are getting. It returns nil unless f has the name.
func newestVersion(snap *store.Snapshot, f *modelv1.File) *modelv1.File {
	switch {
	case f.GetRemoving() || len(f.GetReplaces()) > 0:
		return nil
	case f.GetRotation().GetState() == modelv1.FileRotationState_FILE_ROTATION_STATE_UPDATING:
		return snap.File(id.Of(f.GetRotation().GetNext()))
	}
	return f
}

// startRotation writes the version next of f.
func (ft fileType) startRotation(ctx context.Context, tx *store.Tx, f *modelv1.File, next id.ID, msg rotateRequest) error {
	if err := ft.checkRotation(tx.Snapshot, f, msg.GetRef()); err != nil {
		return err
	}
	if err := checkTotal(tx.Snapshot, len(msg.GetData())); err != nil {
		return err
	}
	if err := clustervolumes.CheckRotation(tx.Snapshot, f, msg.GetData()); err != nil {
		return err
	}
	if err := checkBackupSecret(ctx, tx, f, msg.GetData()); err != nil {
		return err
	}
	if err := ft.checkVariables(ctx, tx.Snapshot, f, msg.GetData()); err != nil {
		return err
	}
	f = store.WithoutData(f)
	spec := proto.CloneOf(f.GetSpec())
	spec.Labels = nil // it gets them with the name, and the entry stays small
	f.Rotation = &modelv1.FileRotation{Next: next.Bytes(), State: modelv1.FileRotationState_FILE_ROTATION_STATE_UPDATING, StartedAt: now(tx.Snapshot), By: callerName(ctx)}
	err := errors.Join(tx.Claim(store.ClaimRotation, id.Of(f.GetId()).String(), next), tx.PutFile(f), tx.PutFile(&modelv1.File{
		Id: next.Bytes(), Kind: ft.kind, Spec: spec, Data: msg.GetData(), Number: fileNumber(f) + 1, First: firstVersion(f).Bytes(), Replaces: f.GetId(),
		Release: f.GetRelease(),
	}))
	if err != nil {
		return err
	}
	return teams.AdmitVersion(tx, ft.name, spec.GetName(), 0)
}

// checkRotation returns an error if f cannot be rotated now.
func (ft fileType) checkRotation(snap *store.Snapshot, f *modelv1.File, ref string) error {
	if f == nil || f.GetRemoving() {
		return lookup.NotFound(ft.name, ref)
	}
	if err := ft.refuseRotating(f); err != nil {
		return err
	}
	for _, s := range ft.rotatedServices(snap, f, id.ID{}) {
		if s.paused() {
			return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "%s %s cannot be rotated: the update of service %s, which uses it, is paused", ft.name, f.GetSpec().GetName(), s.name),
				fmt.Sprintf("continue the update with: ctl service update %s; or go back with: ctl service rollback %s", s.name, s.name))
		}
	}
	return ft.refuseDuringCanaries(snap, f)
}

// checkVariables refuses data that a secret variable of a service cannot hold. An agent would reject the new task only after the
// old task has stopped. The data of a template is known only on the node.
func (ft fileType) checkVariables(ctx context.Context, snap *store.Snapshot, f *modelv1.File, data []byte) error {
	if ft.kind != modelv1.FileKind_FILE_KIND_SECRET || f.GetSpec().GetTemplateDriver() != "" {
		return nil
	}
	for _, u := range ft.users(snap, ft.versions(snap, f)) {
		spec, tpl := u.service.GetSpec(), snap.Revision(id.Of(u.service.GetId()), u.service.GetTarget()).GetTemplate()
		task := placeholder.Task{Template: tpl, ServiceName: spec.GetName(), ServiceLabels: spec.GetLabels(), NodeHostname: "node", Slot: 1}
		err := placeholder.CheckSecretData(task, string(data), func(r *modelv1.FileReference) bool { return slices.Contains(u.versions, id.Of(r.GetFile())) })
		if err == nil {
			continue
		}
		cause := fmt.Sprintf("service %s: %v", spec.GetName(), err)
		if onlySupplies(ctx) {
			cause = "a variable of a service cannot hold this data"
		}
		return rpc.Refuse(rpc.Errorf(errdefs.ErrInvalidArgument, "secret %s cannot be rotated: %s", f.GetSpec().GetName(), cause),
			"a variable holds at most 64 KiB of text without NUL bytes; save a file as UTF-8, not as UTF-16")
	}
	return nil
}

// refuseRotating returns an error if f is being rotated, or is the next version of another one.
func (ft fileType) refuseRotating(f *modelv1.File) error {
	if len(f.GetReplaces()) == 0 && !filespec.IsRotating(f) {
		return nil
	}
	name := f.GetSpec().GetName()
	return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "%s %s is being rotated", ft.name, name),
		fmt.Sprintf(`try again after the rotation; "ctl %s inspect --pretty %s" shows its progress`, ft.name, name))
}

// rotatedServices returns the services that use a version of f. next is the id of the next version.
func (ft fileType) rotatedServices(snap *store.Snapshot, f *modelv1.File, next id.ID) (out []rotatedService) {
	for _, u := range ft.users(snap, ft.versions(snap, f)) {
		usesNext := slices.Contains(u.versions, next)
		out = append(out, rotatedService{
			id: id.Of(u.service.GetId()), name: u.service.GetSpec().GetName(), update: u.service.GetUpdate(),
			usesNext: usesNext, usesOther: !usesNext || len(u.versions) > 1,
		})
	}
	return out
}

// RotateSecrets continues the rotations of secrets. The leader calls it after each change of a service
// or secret.
func RotateSecrets(ctx context.Context, db *store.DB, log *slog.Logger) error {
	return secrets.continueRotations(ctx, db, log)
}

// RotateConfigs continues the rotations of configs, as RotateSecrets does.
func RotateConfigs(ctx context.Context, db *store.DB, log *slog.Logger) error {
	return configs.continueRotations(ctx, db, log)
}

func (ft fileType) continueRotations(ctx context.Context, db *store.DB, log *slog.Logger) error {
	var errs []error
	snap := db.Snapshot()
	for c := range snap.ClaimsOn(store.ClaimRotation, "") {
		next := id.Of(c.GetOwner())
		if snap.File(next).GetKind() != ft.kind {
			continue
		}
		for waits := false; !waits; {
			var r rotation
			var step rotationStep
			_, err := db.Update(ctx, nil, func(tx *store.Tx) error {
				step = rotationStep{}
				if r = newRotation(tx, ft, next); r.next == nil {
					return nil // it has ended
				}
				step = r.plan()
				return r.run(step)
			})
			if err != nil {
				errs = append(errs, fmt.Errorf("rotate %s %s: %w", ft.name, r.next.GetSpec().GetName(), err))
			}
			r.log(ctx, log, step, err)
			waits = err != nil || step.action == rotationWaits
		}
	}
	return errors.Join(errs...)
}

// A rotation is the state of a rotation in one transaction.
type rotation struct {
	tx   *store.Tx
	kind fileType
	// named is the version that has the name, without its data. next replaces it; it is nil if the
	// rotation has ended.
	named, next *modelv1.File
}

func newRotation(tx *store.Tx, ft fileType, next id.ID) rotation {
	r := rotation{tx: tx, kind: ft, next: store.WithoutData(tx.File(next))}
	r.named = store.WithoutData(tx.File(id.Of(r.next.GetReplaces())))
	if holder, held := tx.Holder(store.ClaimRotation, id.Of(r.next.GetReplaces()).String()); !held || holder != next {
		r.next = nil
	}
	return r
}

func (r rotation) log(ctx context.Context, log *slog.Logger, step rotationStep, err error) {
	what := slog.String(r.kind.name, r.next.GetSpec().GetName())
	switch {
	case err != nil:
	case step.action == failRotation:
		log.LogAttrs(ctx, slog.LevelWarn, "rotation failed, the services return to the former version", what, slog.String("reason", step.reason))
	case step.action == completeRotation:
		log.LogAttrs(ctx, slog.LevelInfo, "rotation completed", what)
	}
}

// plan returns the next step. Cluster volumes come last, one at a time, because they cannot show that a version fails.
func (r rotation) plan() rotationStep {
	step := planRotation(r.named.GetRotation(), r.kind.rotatedServices(r.tx.Snapshot, r.next, id.Of(r.next.GetId())))
	ends := step.action == completeRotation || step.action == endFailedRotation
	if dropped, _ := r.outcome(); ends && clustervolumes.UserOfSecret(r.tx.Snapshot, dropped) != nil {
		return rotationStep{action: updateVolume}
	}
	return step
}

// outcome returns the ids of the version that the end of the rotation removes, and of the one that stays.
func (r rotation) outcome() (dropped, kept []byte) {
	if r.named.GetRotation().GetState() == modelv1.FileRotationState_FILE_ROTATION_STATE_ROLLING_BACK {
		return r.next.GetId(), r.named.GetId()
	}
	return r.named.GetId(), r.next.GetId()
}

// run writes one step.
func (r rotation) run(step rotationStep) error {
	switch step.action {
	case rotationWaits:
		return nil
	case updateService:
		return r.setVersion(step.service, r.next)
	case restoreService:
		return r.restore(step.service)
	case updateVolume:
		dropped, kept := r.outcome()
		return clustervolumes.ReplaceSecret(r.tx, clustervolumes.UserOfSecret(r.tx.Snapshot, dropped), dropped, kept)
	case failRotation:
		return r.end(modelv1.FileRotationState_FILE_ROTATION_STATE_ROLLING_BACK, step.reason)
	case endFailedRotation:
		return errors.Join(r.release(), r.end(modelv1.FileRotationState_FILE_ROTATION_STATE_FAILED, r.named.GetRotation().GetMessage()), r.kind.retire(r.tx, r.next))
	case completeRotation:
		return errors.Join(r.release(), r.renewEarlierRevisions(), r.moveName())
	}
	return nil
}

// release ends the claim of the rotation.
func (r rotation) release() error {
	return r.tx.Release(store.ClaimRotation, id.Of(r.named.GetId()).String(), id.Of(r.next.GetId()))
}

// end records that the rotation has failed.
func (r rotation) end(state modelv1.FileRotationState, reason string) error {
	next := proto.CloneOf(r.named.GetRotation())
	next.State, next.Message = state, reason
	if state == modelv1.FileRotationState_FILE_ROTATION_STATE_FAILED {
		next.EndedAt = now(r.tx.Snapshot)
	}
	r.named.Rotation = next
	return r.tx.PutFile(r.named)
}

// moveName gives the name and the labels to the next version, and removes the former one.
func (r rotation) moveName() error {
	name := r.named.GetSpec().GetName()
	r.next.Replaces, r.next.Spec, r.named.Rotation = nil, r.named.GetSpec(), nil
	return errors.Join(
		r.tx.Release(r.kind.claim, name, id.Of(r.named.GetId())), r.tx.Claim(r.kind.claim, name, id.Of(r.next.GetId())),
		r.tx.PutFile(r.next), r.kind.retire(r.tx, r.named))
}

// setVersion makes a new revision of a service, in which all references to the secret or config refer
// to one version.
func (r rotation) setVersion(service id.ID, to *modelv1.File) error {
	a := newAdmission(r.tx, service, fileRotation)
	a.chooseTarget = func() error {
		err := a.addRevision(r.withVersion(a.running, to))
		if to == r.named && a.svc.GetUpdate() != nil && r.usesNext(a.templateOf(a.svc.GetPrevious())) {
			// As in restore: a rollback must not lead to the failed version.
			a.svc.Previous, a.svc.Update.State, a.svc.Update.Message = 0, modelv1.UpdateState_UPDATE_STATE_ROLLBACK_STARTED, "rollback in progress"
		}
		return err
	}
	return a.admit()
}

func (r rotation) usesNext(t *modelv1.TaskTemplate) bool {
	return refersTo(filespec.ReferencesOf(r.kind.kind, t), id.Of(r.next.GetId()))
}

// restore lets a service return to its previous revision, so that tasks that have not been replaced
// stay. If the service has changed in other ways since, it gets a new revision instead.
func (r rotation) restore(service id.ID) error {
	a := newAdmission(r.tx, service, fileRotation)
	previous := a.templateOf(a.old.GetPrevious())
	if previous == nil || r.usesNext(previous) || !proto.Equal(r.withVersion(previous, r.named), r.withVersion(a.running, r.named)) {
		return r.setVersion(service, r.named)
	}
	a.chooseTarget = func() error {
		err := orchestrate.RollBack(a.svc, now(r.tx.Snapshot))
		a.svc.Previous = 0 // a rollback must not lead to the failed version
		return err
	}
	return a.admit()
}

// withVersion returns a copy of the template that refers to one version of the secret or config.
func (r rotation) withVersion(tpl *modelv1.TaskTemplate, to *modelv1.File) *modelv1.TaskTemplate {
	tpl = proto.CloneOf(tpl)
	versions := r.kind.versions(r.tx.Snapshot, r.next)
	for _, ref := range filespec.ReferencesOf(r.kind.kind, tpl) {
		if slices.ContainsFunc(versions, func(x id.ID) bool { return bytes.Equal(x[:], ref.GetFile()) }) {
			ref.File = to.GetId()
		}
	}
	return tpl
}
