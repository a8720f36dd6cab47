package control

import (
	"maps"
	"slices"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/servicemode"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/store"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// users are the names of the services that use an object. Services that are being removed do not
// count.
type users struct {
	now        []string // sorted
	previously []string // only a revision before the last update uses the object, which a rollback restores
	oldTasks   []string // only tasks of an even older revision use the object
}

// usedRevisions returns the revisions that a service may run: those of its record and those of its
// tasks. While an update is paused, a new task has the revision of the task that it replaces. After
// several failed updates, this can be a revision that is not in the record any more.
func usedRevisions(snap *store.Snapshot, svc *modelv1.Service) []uint64 {
	return append(taskRevisions(snap, svc), svc.GetCurrent(), svc.GetPrevious(), svc.GetTarget())
}

// taskRevisions returns the revisions of the tasks that should run. During an update, it includes
// those of tasks that are stopping and that of each slot, because the update can pause before they are replaced. The run
// of a job in progress still creates tasks of its revision.
func taskRevisions(snap *store.Snapshot, svc *modelv1.Service) (out []uint64) {
	if run := servicemode.LastRun(svc); run != nil && run.GetEndedAt() == 0 {
		out = append(out, run.GetRevision())
	}
	// The rollback of an update that was not completed has the current revision as its target.
	state := svc.GetUpdate().GetState()
	updating := svc.GetCurrent() != svc.GetTarget() || state == modelv1.UpdateState_UPDATE_STATE_ROLLBACK_STARTED || state == modelv1.UpdateState_UPDATE_STATE_ROLLBACK_PAUSED
	ofSlots, hasRoles := make(map[display.Slot]uint64), snap.FeatureLevel() >= featurelevel.Fourth
	for t := range snap.TasksByService(idOf(svc.GetId())) { // oldest first
		if updating && hasRoles && t.Run == 0 && t.Desired != taskstate.Remove && !display.IsSuccessor(t) {
			ofSlots[display.SlotOf(t)] = t.Revision
		}
		ended := t.Run != 0 && t.Terminal() // without a successor of the same revision
		if (t.Desired <= taskstate.Running && !ended || updating && !t.Terminal()) && !slices.Contains(out, t.Revision) {
			out = append(out, t.Revision)
		}
	}
	out = slices.AppendSeq(out, maps.Values(ofSlots))
	slices.Sort(out)
	return slices.Compact(out)
}

// servicesUsing returns the services that have a claim on an object of this kind. uses reports
// whether a template refers to the object. It releases the claims of services that do not use the
// object any more.
func servicesUsing(tx *store.Tx, kind logv1.Kind, x id.ID, uses func(*modelv1.TaskTemplate) bool) (u users, err error) {
	for _, c := range slices.Collect(tx.ClaimsOn(store.InUse(kind), x.String()+"/")) {
		owner := idOf(c.GetOwner())
		svc := tx.Service(owner)
		usedBy := func(number uint64) bool { return uses(tx.Revision(owner, number).GetTemplate()) }
		switch {
		case svc.GetRemoving():
		case usedBy(svc.GetTarget()):
			u.now = append(u.now, svc.GetSpec().GetName())
		case usedBy(svc.GetCurrent()), usedBy(svc.GetPrevious()):
			u.previously = append(u.previously, svc.GetSpec().GetName())
		case slices.ContainsFunc(taskRevisions(tx.Snapshot, svc), usedBy):
			u.oldTasks = append(u.oldTasks, svc.GetSpec().GetName())
		default: // an update failed and was rolled back
			tx.Expect(store.KindService, owner.Bytes(), svc.GetMeta().GetVersion())
			if err := tx.Release(c.GetKind(), c.GetKey(), owner); err != nil {
				return users{}, err
			}
		}
	}
	slices.Sort(u.now)
	slices.Sort(u.previously)
	slices.Sort(u.oldTasks)
	return u, nil
}

// claimUsed makes the claims of a service on objects of a kind equal to those in used that exist. Between two updates, a
// service has no claims for tasks that are stopping, so the objects of their revisions can be deleted.
func claimUsed(tx *store.Tx, kind logv1.Kind, service id.ID, used []id.ID) error {
	keys := make(map[string]bool)
	for _, x := range used {
		key := store.InUseKey(x, service)
		if keys[key] || tx.Version(kind, x.Bytes()) == 0 {
			continue
		}
		keys[key] = true
		if _, held := tx.Holder(store.InUse(kind), key); !held { // another transaction can delete the object
			tx.Expect(kind, x.Bytes(), tx.Base().Version(kind, x.Bytes()))
		}
	}
	return setClaims(tx, store.InUse(kind), service, keys)
}

// setClaims makes the claims of one kind that owner has equal to keys.
func setClaims(tx *store.Tx, kind string, owner id.ID, keys map[string]bool) error {
	missing := maps.Clone(keys)
	for _, c := range slices.Collect(tx.ClaimsOwnedBy(owner)) {
		if c.GetKind() != kind {
			continue
		}
		if missing[c.GetKey()] {
			delete(missing, c.GetKey())
			continue
		}
		if err := tx.Release(kind, c.GetKey(), owner); err != nil {
			return err
		}
	}
	for _, key := range slices.Sorted(maps.Keys(missing)) {
		if err := tx.Claim(kind, key, owner); err != nil {
			return err
		}
	}
	return nil
}
