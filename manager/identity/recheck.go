package identity

import (
	"context"
	"time"

	"github.com/skep-project/skep/manager/store"
)

// recheckPeriod is the interval at which open streams are checked without a change of the
// records.
const recheckPeriod = time.Minute

// Watch calls recheck at once, after each change of a node, a user, a team, the raft group or the roots,
// and once a minute, until ctx ends. rpc.Server.Recheck is meant for this. Watch calls it
// again after a barrier has shown which members' certificates have no record.
func (a *Authorizer) Watch(ctx context.Context, recheck func()) error {
	w := a.Store.Watch(store.Key{Kind: store.KindNode}, store.Key{Kind: store.KindUser}, store.Key{Kind: store.KindTeam}, store.Key{Kind: store.KindMember}, store.Key{Kind: store.KindCluster})
	defer w.Close()
	tick := time.NewTicker(recheckPeriod)
	defer tick.Stop()
	for {
		w.Take()  // the changes do not matter
		recheck() // the first time, for streams that were opened before the watch
		if a.confirm(ctx) {
			recheck()
		}
		select {
		case <-ctx.Done():
			return nil
		case <-w.C():
		case <-tick.C:
		}
	}
}

// confirm reports whether this replica now has every record that was committed before the
// unconfirmed streams were opened. It returns false at once if there are none.
func (a *Authorizer) confirm(ctx context.Context) bool {
	if !a.InContact() || !a.unconfirmed.Swap(false) {
		return false
	}
	began := time.Now()
	wait, stop := context.WithTimeout(ctx, memberCatchUpTimeout)
	defer stop()
	if a.Barrier(wait) != nil {
		a.unconfirmed.Store(true)
		return false
	}
	a.confirmed.Store(&began)
	return true
}
