package control

import (
	"fmt"
	"slices"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/filespec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/control/lookup"
	"github.com/skep-project/skep/manager/orchestrate"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// previousReleaseCommand, followed by the name of a service, returns to its previous release with the current data.
const previousReleaseCommand = "ctl service rollback --previous-release "

// rollbackTemplate returns the template to which the rollback in msg leads, apart from the versions of secrets and configs.
func rollbackTemplate(snap *store.Snapshot, svc *modelv1.Service, msg *controlv1.UpdateServiceRequest) *modelv1.TaskTemplate {
	number := svc.GetPrevious()
	if msg.GetPreviousRelease() {
		number = lookup.PreviousRelease(snap, svc)
	}
	return snap.Revision(id.Of(svc.GetId()), number).GetTemplate()
}

// rollBack makes the previous revision the target.
func (a *admission) rollBack() error {
	if a.svc.GetPrevious() != 0 {
		return orchestrate.RollBack(a.svc, now(a.tx.Snapshot))
	}
	name := a.svc.GetSpec().GetName()
	hint := "change it with: ctl service update " + name
	if release := lookup.PreviousRelease(a.tx.Snapshot, a.svc); release != 0 { // a rotation has failed
		hint = "to return to " + a.describeRevision(release) + ", run: " + previousReleaseCommand + name
	}
	return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "service %s does not have a previous revision to roll back to", name), hint)
}

// rollBackRelease makes the previous release the target, with the current versions of its secrets and configs.
func (a *admission) rollBackRelease() error {
	release := lookup.PreviousRelease(a.tx.Snapshot, a.svc)
	if release == 0 {
		return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "service %s: the managers do not have a previous release to roll back to", a.name),
			"deploy the earlier settings again, for example with: ctl service update --image IMAGE "+a.name)
	}
	if release == a.svc.GetPrevious() && hasRejectedPrevious(a.svc) { // an operator repeats a command that was interrupted
		return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "service %s was already rolled back from %s, and nothing was changed", a.name, a.describeRevision(release)),
			"to see the state of that rollback, run: ctl service ps "+a.name)
	}
	template, err := a.withCurrentFiles(a.templateOf(release))
	if err != nil {
		return err
	}
	a.warnings = append(a.warnings, fmt.Sprintf("service %s returns to %s", a.name, a.describeRevision(release)))
	if proto.Equal(template, a.templateOf(a.svc.GetPrevious())) { // the tasks that an unfinished update has not reached stay
		return a.rollBackAsRelease()
	}
	// The service has no claims for this release, so its networks can be gone.
	if err := checkMemberships(a.tx, a.name, template.GetNetworks(), a.running.GetNetworks()); err != nil {
		return rpc.Refuse(fmt.Errorf("the previous release needs a network that was removed: %w", err),
			"deploy the earlier settings again, for example with: ctl service update --image IMAGE "+a.name)
	}
	a.svc.Canaries = 0
	if a.svc.Previous, err = a.putRevision(&modelv1.Revision{Template: template}); err != nil {
		return err
	}
	return a.rollBackAsRelease()
}

// rollBackAsRelease makes the previous revision the target, and records that for [orchestrate.TargetsPreviousRelease].
func (a *admission) rollBackAsRelease() error {
	a.svc.PreviousRelease = a.svc.GetPrevious()
	return a.rollBack()
}

// describeRevision returns the number and the image of a revision.
func (a *admission) describeRevision(number uint64) string {
	return fmt.Sprintf("revision %d with image %s", number, a.templateOf(number).GetContainer().GetImage())
}

// hasRejectedPrevious reports whether a rollback has left the previous revision of svc for an earlier release.
func hasRejectedPrevious(svc *modelv1.Service) bool {
	return svc.GetPrevious() > svc.GetTarget() || orchestrate.TargetsPreviousRelease(svc) || hasAbandonedCanary(svc)
}

// hasAbandonedCanary reports whether the previous revision of svc has run only in canaries, which were rolled back. A second
// rollback gives that revision to the same number of slots.
func hasAbandonedCanary(svc *modelv1.Service) bool {
	return svc.GetCanaries() > 0 && svc.GetTarget() == svc.GetCurrent()
}

// withCurrentFiles returns a copy of the template of a release with the secrets and configs that have their names now. Only
// a config that a deployment has changed since keeps its version. It refuses one that is being rotated, because a rotation
// fails when one of its services is rolled back.
func (a *admission) withCurrentFiles(release *modelv1.TaskTemplate) (*modelv1.TaskTemplate, error) {
	template := proto.CloneOf(release)
	for _, ft := range []fileType{secrets, configs} {
		for _, r := range filespec.ReferencesOf(ft.kind, template) {
			current := a.tx.NamedFile(ft.kind, r.GetName())
			if current == nil {
				return nil, rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "service %s: its previous release needs %s %s, which was removed", a.name, ft.name, r.GetName()),
					fmt.Sprintf("create it again with: ctl %s create %s FILE", ft.name, r.GetName()))
			}
			if current.GetRotation().GetState() == modelv1.FileRotationState_FILE_ROTATION_STATE_UPDATING {
				return nil, fmt.Errorf("service %s cannot return to its previous release: %w", a.name, ft.refuseRotating(current))
			}
			if !filespec.OfOtherReleases(a.tx.File(id.Of(r.GetFile())), current) {
				r.File = current.GetId()
			}
		}
	}
	return template, resolveFiles(a.tx, a.name, template, release)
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
	// Weeks after a rollback, nobody expects that the previous release is the one that was rejected.
	if release := lookup.PreviousRelease(a.tx.Snapshot, a.old); release != a.old.GetPrevious() || !hasRejectedPrevious(a.old) {
		a.svc.PreviousRelease = release
	}
	return nil
}

// warnOfOlderData says when a rollback restores older data of secrets or configs, and how to get the current data.
func (a *admission) warnOfOlderData() error {
	target := a.templateOf(a.svc.GetTarget())
	if undone := a.undoneRotations(target); len(undone) > 0 {
		a.warnings = append(a.warnings, fmt.Sprintf("the last change of service %s was the rotation of %s, so this rollback restores the older data and keeps the release; %s",
			a.name, shortList(undone), a.previousReleaseAdvice()))
		return nil
	}
	for _, f := range lookup.OutdatedFiles(a.tx.Snapshot, target) {
		a.warnings = append(a.warnings, filespec.OlderVersionWarning(f.Current, a.name))
	}
	return nil
}

// undoneRotations returns the secrets and configs of which target has an older version than the service had. It returns none
// if anything else changes.
func (a *admission) undoneRotations(target *modelv1.TaskTemplate) (objects []string) {
	if !lookup.SameRelease(a.tx.Snapshot, a.running, target) {
		return nil
	}
	number := func(r *modelv1.FileReference) uint64 { return fileNumber(a.tx.File(id.Of(r.GetFile()))) }
	for _, ft := range []fileType{secrets, configs} {
		for _, r := range filespec.ReferencesOf(ft.kind, target) {
			isNewer := func(had *modelv1.FileReference) bool {
				return had.GetTarget() == r.GetTarget() && number(had) > number(r)
			}
			object := ft.name + " " + r.GetName()
			if slices.ContainsFunc(filespec.ReferencesOf(ft.kind, a.running), isNewer) && !slices.Contains(objects, object) {
				objects = append(objects, object)
			}
		}
	}
	return objects
}

func (a *admission) previousReleaseAdvice() string {
	release := lookup.PreviousRelease(a.tx.Snapshot, a.svc)
	if release == 0 {
		return "--previous-release would undo the last release instead, but the managers do not have an earlier one"
	}
	return "to return to " + a.describeRevision(release) + " and the current data, run: " + previousReleaseCommand + a.name
}
