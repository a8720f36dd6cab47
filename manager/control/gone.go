package control

import (
	"context"
	"log/slog"
	"time"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/wait"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/control/lookup"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	// minGoneAfter is the shortest gone_after of a join token. A shorter one is refused, because it would remove hosts that reboot.
	minGoneAfter = time.Minute
	// operatorTime is the least time for which a node stays that cannot return without an operator. Then it is removed like others.
	operatorTime = 24 * time.Hour
	// gonePause is the pause between two checks for gone nodes.
	gonePause = 10 * time.Second
)

// RemoveGoneNodes removes the workers that have been down for the gone_after of their join token. The leader runs it. It
// returns when ctx ends.
//
// It counts its own pauses and reads no clock. So a wrong clock, a new leader and a leader that did not run can delay
// a removal, but cannot cause an early one.
func RemoveGoneNodes(ctx context.Context, db *store.DB, log *slog.Logger) error {
	var down outages
	for wait.Sleep(ctx, gonePause) {
		down = down.next(db.Snapshot())
		for x, o := range down {
			switch n, err := removeIfGone(ctx, db, x, o); {
			case ctx.Err() != nil:
				return nil
			case err != nil:
				log.LogAttrs(ctx, slog.LevelWarn, "removing a gone node failed, retrying", slog.String("node", x.String()), slog.Any("err", err))
			case n != nil:
				log.LogAttrs(ctx, slog.LevelInfo, "gone node removed, as its join token demands", slog.String("node", x.String()),
					slog.String("name", display.NodeName(n)), slog.Duration("gone_after", time.Duration(n.GetGoneAfter())))
			}
		}
	}
	return nil
}

// An outage is a period in which a node is down.
type outage struct {
	// lostSince and session change if the node has returned between two checks.
	lostSince int64
	session   uint64
	// counted is the time for which this leader has seen the outage.
	counted time.Duration
}

// lasts reports whether n is still down, and has not returned since the outage began.
func (o outage) lasts(n *modelv1.Node) bool {
	return lookup.IsDown(n) && n.GetStatus().GetLostSince() == o.lostSince && n.GetStatus().GetSession() == o.session
}

// outages contains the nodes with a gone_after that are down.
type outages map[id.ID]outage

// next returns the outages one gonePause later.
func (outs outages) next(snap *store.Snapshot) outages {
	now := outages{}
	for n := range snap.Nodes() {
		if n.GetGoneAfter() <= 0 || !lookup.IsDown(n) {
			continue
		}
		x := id.Of(n.GetId())
		o := outage{lostSince: n.GetStatus().GetLostSince(), session: n.GetStatus().GetSession()}
		if was, known := outs[x]; known && was.lasts(n) {
			o.counted = was.counted + gonePause
		}
		now[x] = o
	}
	return now
}

// removeIfGone returns the node if it has removed it.
func removeIfGone(ctx context.Context, db *store.DB, x id.ID, o outage) (removed *modelv1.Node, err error) {
	_, err = db.Update(ctx, nil, func(tx *store.Tx) error {
		removed = nil
		if n := tx.Node(x); n != nil && isGone(tx.Snapshot, n, o) {
			removed = n
			return tx.Delete(store.KindNode, x.Bytes())
		}
		return nil
	})
	return removed, err
}

// isGone reports whether the outage of n is long enough, and whether "ctl node rm" would remove n. A node that an operator has
// chosen as the witness stays, also if it has no vote yet. So does a refused node, which cannot end its outage.
func isGone(snap *store.Snapshot, n *modelv1.Node, o outage) bool {
	if !o.lasts(n) || o.counted < goneAfter(snap, n) || n.GetSpec().GetWitness() || isRefused(n) {
		return false
	}
	_, err := checkRemoval(snap, n, &controlv1.RemoveNodeRequest{})
	return err == nil
}

// goneAfter returns the time for which n may be down. A node that runs cannot end its outage by itself in two cases: it
// has not joined again since a restore, or it has asked for a certificate that needs approval.
func goneAfter(snap *store.Snapshot, n *modelv1.Node) time.Duration {
	after := time.Duration(n.GetGoneAfter())
	restored := snap.AwaitsVolumes(n) && n.GetMeta().GetCreatedIndex() < snap.Cluster().GetHistoryIndex()
	if restored || n.GetWait() != nil && n.GetWait().GetVerdict() != modelv1.RenewalWait_VERDICT_REJECTED {
		return max(after, operatorTime)
	}
	return after
}
