package control

import (
	"maps"
	"slices"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/control/lookup"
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
	stacks     []string // the stacks whose history keeps the config
}

// servicesUsing returns the services that have a claim on an object of this kind. uses reports
// whether a template refers to the object. It releases the claims of services that do not use the
// object any more. The claim of a deployment lasts as long as its record.
func servicesUsing(tx *store.Tx, kind logv1.Kind, x id.ID, uses func(*modelv1.TaskTemplate) bool) (u users, err error) {
	for _, c := range slices.Collect(tx.ClaimsOn(store.InUse(kind), x.String()+"/")) {
		owner := id.Of(c.GetOwner())
		if d := tx.Deployment(owner); d != nil {
			u.stacks = append(u.stacks, d.GetStack())
			continue
		}
		svc := tx.Service(owner)
		usedBy := func(number uint64) bool { return uses(tx.Revision(owner, number).GetTemplate()) }
		switch {
		case svc.GetRemoving():
		case usedBy(svc.GetTarget()):
			u.now = append(u.now, svc.GetSpec().GetName())
		case usedBy(svc.GetCurrent()), usedBy(svc.GetPrevious()), refersTo(lookup.ConfigsOfPreviousRelease(tx.Snapshot, svc), x):
			u.previously = append(u.previously, svc.GetSpec().GetName())
		case slices.ContainsFunc(lookup.TaskRevisions(tx.Snapshot, svc), usedBy):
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
	slices.Sort(u.stacks)
	u.stacks = slices.Compact(u.stacks)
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
