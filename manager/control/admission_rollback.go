package control

import (
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/filespec"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/control/lookup"
	"github.com/skep-project/skep/manager/orchestrate"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// rollbackTemplate returns the template to which a rollback leads, or nil if the rollback is refused.
func rollbackTemplate(snap *store.Snapshot, svc *modelv1.Service) *modelv1.TaskTemplate {
	r, _ := lookup.RollbackOf(snap, svc) // the admission reports the refusal
	return r.Template
}

// rollBack starts the rollback that [lookup.RollbackOf] describes.
func (a *admission) rollBack() error {
	r, err := lookup.RollbackOf(a.tx.Snapshot, a.svc)
	if err != nil {
		return err
	}
	for _, object := range r.Rotations {
		a.warnOfService("the rollback cancels the rotation of " + object + ", also for other services")
	}
	if r.Revision != a.svc.GetPrevious() {
		a.warnings = append(a.warnings, fmt.Sprintf("service %s returns to revision %d with image %s", a.name, r.Revision, r.Template.GetContainer().GetImage()))
	}
	for _, ft := range []fileType{secrets, configs} { // a rotation can complete before this transaction
		for _, ref := range filespec.ReferencesOf(ft.kind, r.Template) {
			a.tx.Expect(ft.storeKind(), ref.GetFile(), a.tx.Base().Version(ft.storeKind(), ref.GetFile()))
		}
	}
	if r.NeedsCopy {
		if err := a.copyForRollback(r); err != nil {
			return err
		}
	}
	// A higher number usually marks the newer release, to which only a second rollback leads. See [orchestrate.Baseline].
	if !r.KeepsRelease && a.svc.GetPrevious() > a.svc.GetCurrent() && (r.NeedsCopy || !wasRolledBack(a.svc)) {
		a.svc.PreviousRelease = a.svc.GetPrevious()
	}
	err = orchestrate.RollBack(a.svc, now(a.tx.Snapshot))
	if r.KeepsRelease { // no rollback leads to the cancelled change
		a.svc.Previous, a.svc.Canaries = 0, 0
	}
	return err
}

// copyForRollback stores the template of r as the previous revision.
func (a *admission) copyForRollback(r lookup.Rollback) (err error) {
	template := proto.CloneOf(r.Template)
	if err := resolveFiles(a.tx, a.name, template, r.Template); err != nil {
		return err
	}
	if r.Revision != a.svc.GetPrevious() { // the service has no claims for this release, so its networks can be gone
		if err := checkMemberships(a.tx, a.name, template.GetNetworks(), a.running.GetNetworks()); err != nil {
			return rpc.Refuse(fmt.Errorf("the previous release needs a network that was removed: %w", err),
				"deploy the earlier settings again, for example with: ctl service update --image IMAGE "+a.name)
		}
	}
	if !isAbandonedCanary(a.svc, r.Revision) {
		a.svc.Canaries = 0
	}
	a.svc.Previous, err = a.putRevision(&modelv1.Revision{Template: template})
	return err
}

// wasRolledBack reports whether the last update of svc is a rollback.
func wasRolledBack(svc *modelv1.Service) bool {
	return slices.Contains([]modelv1.UpdateState{
		modelv1.UpdateState_UPDATE_STATE_ROLLBACK_STARTED, modelv1.UpdateState_UPDATE_STATE_ROLLBACK_PAUSED, modelv1.UpdateState_UPDATE_STATE_ROLLBACK_COMPLETED,
	}, svc.GetUpdate().GetState())
}

// isAbandonedCanary reports whether a revision of svc has run only in canaries, which were rolled back. A second rollback gives
// that revision to the same number of slots.
func isAbandonedCanary(svc *modelv1.Service, revision uint64) bool {
	return revision == svc.GetPrevious() && svc.GetCanaries() > 0 && svc.GetTarget() == svc.GetCurrent()
}

// keepPreviousRelease records the previous release when a change keeps the release, as a rotation does, because the change
// takes the place of the previous revision.
func (a *admission) keepPreviousRelease() error {
	if a.svc.GetTarget() == a.old.GetTarget() || orchestrate.TargetsPreviousRelease(a.svc) {
		return nil
	}
	a.svc.PreviousRelease = 0
	if a.old == nil || !lookup.SameRelease(a.tx.Snapshot, a.running, a.templateOf(a.svc.GetTarget())) {
		return nil
	}
	// The change forgets the number of canaries, so a rollback would give their release to all slots.
	if release := lookup.PreviousRelease(a.tx.Snapshot, a.old); !isAbandonedCanary(a.old, release) {
		a.svc.PreviousRelease = release
	}
	return nil
}

// warnOfOlderData says when a rollback returns to the secrets or configs from before a deployment.
func (a *admission) warnOfOlderData() error {
	for _, f := range lookup.OutdatedFiles(a.tx.Snapshot, a.templateOf(a.svc.GetTarget())) {
		a.warnings = append(a.warnings, filespec.OlderVersionWarning(f.Current, a.name))
	}
	return nil
}
