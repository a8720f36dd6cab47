package control

import (
	"context"
	"log/slog"
	"maps"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rollout"
	"github.com/skep-project/skep/internal/wait"
	"github.com/skep-project/skep/manager/control/lookup"
	"github.com/skep-project/skep/manager/orchestrate"
	"github.com/skep-project/skep/manager/reconcile"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	// autoBalanceInterval is the time between two looks at the nodes.
	autoBalanceInterval = 30 * time.Second
	// autoBalancePause is the time between two plans if the last one had no move. A plan for a large swarm takes
	// up to a second.
	autoBalancePause = 5 * time.Minute
	// minReadyTime is how long the next node of a task must have been in contact.
	minReadyTime = 5 * time.Minute
	// minCalmTime is the time without a lost node before a task moves.
	minCalmTime = 10 * time.Minute
	// minTaskAge is the lowest age of a task that moves.
	minTaskAge = 10 * time.Minute
)

// refusalBackoff has the times for which a node gets no other task of a service after tasks have failed to move there.
var refusalBackoff = wait.Backoff{First: time.Hour, Max: 24 * time.Hour}

// KeepBalanced moves tasks as "ctl service balance" does, but one after the other and only in a calm swarm,
// while the settings ask for it. The leader runs it. It returns when ctx ends.
func KeepBalanced(ctx context.Context, db *store.DB, log *slog.Logger) error {
	b := autoBalancer{}
	ticker := time.NewTicker(autoBalanceInterval)
	defer ticker.Stop()
	for {
		if err := b.step(ctx, db); err != nil && ctx.Err() == nil {
			log.LogAttrs(ctx, slog.LevelWarn, "moving a task to a better node failed, retrying", slog.Any("err", err))
		}
		select {
		case <-ctx.Done():
			return nil
		case <-ticker.C:
		}
	}
}

// An autoBalancer remembers what the state does not contain. A new leader begins with an empty one.
type autoBalancer struct {
	// readySince contains the nodes in contact, with the time since which this leader has seen that. It is nil
	// before the first look.
	readySince map[id.ID]time.Time
	// lostAt is when the last node was lost. The first look counts as a loss, because the leader does not know
	// what was before.
	lostAt time.Time
	// next is the time of the next plan.
	next time.Time
	// last is the last move, until its result is known.
	last *reconcile.TaskMove
	// refusals contains the nodes on which a moved task has failed.
	refusals map[nextNode]refusal
}

// A nextNode is a service and the next node of one of its tasks.
type nextNode struct{ service, node id.ID }

// A refusal ends at a time. It lasted for a duration.
type refusal struct {
	until time.Time
	after time.Duration
}

// step starts at most one move.
func (b *autoBalancer) step(ctx context.Context, db *store.DB) error {
	snap := db.Snapshot()
	if !snap.Cluster().GetSpec().GetAutoBalance() {
		*b = autoBalancer{}
		return nil
	}
	b.observe(snap)
	if at := snap.Now(); at.Sub(b.lostAt) < minCalmTime || at.Before(b.next) || isUpdating(snap) {
		return nil
	}
	b.checkLast(snap)
	m, found := b.choose(snap)
	if !found {
		b.next = snap.Now().Add(autoBalancePause)
		return nil
	}
	planned := snap.Service(m.Task.Service)
	_, err := db.Update(ctx, nil, func(tx *store.Tx) error {
		svc := tx.Service(m.Task.Service)
		if svc.GetMeta().GetVersion() != planned.GetMeta().GetVersion() {
			return nil // an operator was faster
		}
		svc = proto.CloneOf(svc)
		orchestrate.MoveTasks(svc, []*modelv1.TaskMove{{Task: m.Task.ID.Bytes(), Node: m.To.Bytes()}}, now(tx.Snapshot))
		return tx.PutService(svc)
	})
	if err == nil {
		b.last = &m
	}
	return err
}

// checkLast records whether the last move, which has ended, was successful.
func (b *autoBalancer) checkLast(snap *store.Snapshot) {
	m := b.last
	if m == nil {
		return
	}
	b.last = nil
	at := nextNode{m.Task.Service, m.To}
	for t := range snap.TasksBySlot(m.Task.Service, m.Task.Slot) {
		if t.Node == m.To && t.HoldsReplica() {
			delete(b.refusals, at)
			return
		}
	}
	if b.refusals == nil {
		b.refusals = make(map[nextNode]refusal)
	}
	after := refusalBackoff.Next(b.refusals[at].after)
	b.refusals[at] = refusal{until: snap.Now().Add(after), after: after}
	maps.DeleteFunc(b.refusals, func(_ nextNode, r refusal) bool { return snap.Now().Sub(r.until) > refusalBackoff.Max })
}

// observe records which nodes are in contact.
func (b *autoBalancer) observe(snap *store.Snapshot) {
	if b.readySince == nil {
		b.lostAt = snap.Now()
	}
	ready := make(map[id.ID]time.Time)
	for n := range snap.Nodes() {
		x := id.Of(n.GetId())
		if since := n.GetStatus().GetLostSince(); since != 0 && time.Unix(0, since).After(b.lostAt) {
			b.lostAt = time.Unix(0, since)
		}
		if !lookup.IsReady(n) {
			continue
		}
		if ready[x] = b.readySince[x]; ready[x].IsZero() {
			ready[x] = snap.Now()
		}
	}
	b.readySince = ready
}

// isUpdating reports whether an update of a service is in progress. Canaries that wait do not count, because that can last for days.
func isUpdating(snap *store.Snapshot) bool {
	for svc := range snap.Services() {
		if r := rollout.Of(svc); r.InProgress && !r.AwaitsPromotion {
			return true
		}
	}
	return false
}

// choose returns the first move of a task that has run for some time, to a node that has been in contact for
// some time.
func (b *autoBalancer) choose(snap *store.Snapshot) (m reconcile.TaskMove, found bool) {
	services, err := balancedServices(snap, nil)
	if err != nil {
		return m, false // only named services can be missing
	}
	moves, _ := reconcile.NewPreview(snap).Balance(services)
	for _, m := range moves {
		since, ready := b.readySince[m.To]
		refused := b.refusals[nextNode{m.Task.Service, m.To}].until.After(snap.Now())
		if ready && !refused && snap.Now().Sub(since) >= minReadyTime && snap.Now().Sub(time.Unix(0, m.Task.CreatedAt)) >= minTaskAge {
			return m, true
		}
	}
	return m, false
}
