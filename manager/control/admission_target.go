package control

import (
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/servicemode"
	"github.com/skep-project/skep/manager/orchestrate"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// applySettings gives the service the wanted spec, and the revision with the wanted template as its target.
func (a *admission) applySettings() error {
	old, at := a.old.GetSpec(), now(a.tx.Snapshot)
	a.svc.Spec = a.spec
	if a.template == nil || proto.Equal(a.running, a.template) {
		updateJob(a.tx.Snapshot, a.svc, old, false, false)
		if proto.Equal(old, a.spec) { // an unchanged request resumes a paused update
			orchestrate.Resume(a.svc, at)
		} else {
			clearUpdateResult(a.tx, a.svc)
		}
		return nil
	}
	if current := a.svc.GetCurrent(); proto.Equal(a.templateOf(current), a.template) {
		orchestrate.Revise(a.svc, current, at) // the request undoes an unfinished update, so the tasks that it has not reached stay
		return nil
	}
	if err := a.addRevision(a.template); err != nil {
		return err
	}
	updateJob(a.tx.Snapshot, a.svc, old, true, a.old != nil && a.template.GetForce() != a.running.GetForce())
	return nil
}

// addRevision stores the next revision, and makes it the target.
func (a *admission) addRevision(template *modelv1.TaskTemplate) (err error) {
	var fallback uint64
	if a.old != nil && !servicemode.IsJob(a.svc.GetSpec()) {
		// A copy comes first, because a higher number than that of the target marks a revision that a rollback has left.
		if fallback, err = a.adaptRevision(orchestrate.Baseline(a.svc), template); err != nil {
			return err
		}
	}
	number, err := a.putRevision(&modelv1.Revision{Template: template, PortWasReachable: a.tx.PortIsReachable(a.svc, template)})
	orchestrate.Revise(a.svc, number, now(a.tx.Snapshot))
	if fallback != 0 {
		a.svc.Current, a.svc.Previous = fallback, fallback
	}
	return err
}

// putRevision stores r as the next revision, with the feature level that its agents need.
func (a *admission) putRevision(r *modelv1.Revision) (number uint64, err error) {
	a.svc.LastRevision++
	r.Service, r.Number = a.svc.GetId(), a.svc.GetLastRevision()
	r.FeatureLevel = featurelevel.OfTemplate(r.GetTemplate())
	return r.GetNumber(), a.tx.PutRevision(r)
}

// clearUpdateResult removes the result of an earlier update from svc, a service that changes without an
// update. Docker's clients would take it for the result of this change.
func clearUpdateResult(tx *store.Tx, svc *modelv1.Service) {
	switch svc.GetUpdate().GetState() {
	case modelv1.UpdateState_UPDATE_STATE_COMPLETED:
		svc.Update = nil
	case modelv1.UpdateState_UPDATE_STATE_ROLLBACK_COMPLETED:
		for range tx.ClaimsOn(store.ClaimRotation, "") {
			return // the rotation of a secret fails if a service was rolled back
		}
		svc.Update = nil
	}
}
