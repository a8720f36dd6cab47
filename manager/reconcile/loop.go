// Package reconcile runs the reconcile loop, which brings the cluster to its desired
// state.
//
// The loop runs on the leader. Each round takes one snapshot and plans the dirty
// services. Package orchestrate decides which tasks exist, schedule chooses their nodes,
// allocate their addresses, and reap decides what to delete. The round commits the plans
// as independent units, one per slot, so a conflict in one slot does not affect the
// others. The loop keeps no state that a new leader needs: a new leader starts with every
// service dirty.
//
// A service becomes dirty in these cases:
//
//   - The service, one of its tasks, or a node with one of its tasks changed.
//   - Its timer expired.
//   - One of its units conflicted or was not applied.
//   - It has a task without a node, and a node changed.
//   - It has a task without a node for lack of room, and any task ended.
//   - It has a task that waits for a cluster volume or must release one, and a cluster volume, one of their users or a
//     node plugin changed.
//   - One of its stops waits for a heartbeat, and a heartbeat arrived.
//
// A unit expects the versions of the objects that it relies on: the service, the desired
// state of the tasks that it changes, and the record of the node that it places a task
// on. Task reports and heartbeats do not change these versions, so they cause no
// conflicts.
//
// Invariant: a round that finds the desired state proposes nothing.
package reconcile

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"time"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/wait"
	"github.com/skep-project/skep/manager/store"
)

// Config configures a Loop. All fields except Heartbeats and OnRound are required.
type Config struct {
	// DB proposes the changes. It must belong to Store.
	DB    *store.DB
	Store *store.Store
	// Heartbeats confirms that nodes are alive before a stop. If it is nil, the stored state of a node is enough.
	Heartbeats Heartbeats
	// OnRound, if set, is called after each round. It receives the number of planned
	// services, the number of units that conflicted, and the time for planning and
	// committing.
	OnRound func(services, dropped int, took time.Duration)
	// Log receives the log records of the loop.
	Log *slog.Logger
}

func (c Config) check() error {
	if c.DB == nil || c.Store == nil || c.Log == nil {
		return errors.New("reconcile: DB, Store and Log are required")
	}
	return nil
}

// A Loop reconciles services while this manager is the leader.
type Loop struct{ Config }

// New returns a loop. Run starts it.
func New(cfg Config) *Loop { return &Loop{Config: cfg} }

// backoff has the pauses after rounds without an applied change.
var backoff = wait.Backoff{First: 5 * time.Millisecond, Max: time.Second}

// The changes of a round make their service dirty again, but the next plan seldom differs before the agents have reported.
// So the loop waits for any other change: reportWaitFactor times as long as it has planned, and at most maxReportWait.
const (
	reportWaitFactor = 50
	maxReportWait    = 100 * time.Millisecond
)

// Run reconciles until ctx ends, and then returns nil. It returns an error if the log
// contains an entry that this version cannot read.
func (l *Loop) Run(ctx context.Context) error {
	if err := l.check(); err != nil {
		return err
	}
	w := newWatcher(l.Store)
	defer w.close()
	if l.Heartbeats != nil {
		w.heard = l.Heartbeats.Heard()
	}
	pause := time.Duration(0)
	for ctx.Err() == nil {
		snap, begin := w.update(), time.Now()
		r := newRound(l.Config, snap, w)
		planned := r.services(w)
		planning := time.Since(begin)
		end, err := l.commit(ctx, w, r)
		if l.OnRound != nil {
			l.OnRound(planned, r.dropped, time.Since(begin))
		}
		var unreadable *store.Unreadable
		switch {
		case ctx.Err() != nil:
			return nil
		case errors.As(err, &unreadable):
			return err
		}
		pause = nextPause(pause, planning, end)
		w.wait(ctx, pause)
		if end == advanced {
			w.awaitChangeAfter(ctx, snap.Index()+1, min(reportWaitFactor*planning, maxReportWait))
		}
	}
	return nil
}

// roundResult is the result of a round.
type roundResult int

const (
	refused  roundResult = iota // none of its proposals was applied
	advanced                    // at least one unit was applied
	idle                        // it proposed nothing
)

// nextPause returns the minimum time until the next round. After a round that applied
// changes it equals the planning time; after an idle round it is three times as long. So
// planning uses at most half of a core, or a quarter while tasks only send reports. The
// next round plans all changes of the pause together.
func nextPause(last, planning time.Duration, end roundResult) time.Duration {
	switch end {
	case advanced:
		return min(planning, backoff.Max)
	case idle:
		return min(3*planning, backoff.Max)
	case refused:
	}
	return backoff.Next(last)
}

// commit proposes the units of the round. The plans come first, because they expect the
// current versions of the service records. The services of units that were not applied
// become dirty again.
func (l *Loop) commit(ctx context.Context, w *watcher, r *round) (roundResult, error) {
	proposed, applied := 0, 0
	for _, batch := range []*batch{&r.plans, &r.records} {
		if len(batch.planned) == 0 {
			continue
		}
		dropped, failed, err := l.DB.Units(ctx, batch.planned)
		if ctx.Err() != nil || errors.As(err, new(*store.Unreadable)) {
			return refused, err
		}
		proposed, applied = proposed+batch.units, applied+batch.units-len(dropped)
		for _, i := range dropped {
			w.mark(batch.owners[i])
		}
		// A failed proposal affects only its own services; the other units stay applied.
		for _, i := range failed {
			w.mark(batch.owners[i])
			applied -= batch.planned[i].Units()
		}
		if err != nil {
			l.Log.LogAttrs(ctx, slog.LevelWarn, "applying changes of services failed, planning them again",
				slog.Any("services", r.names(batch, failed)), slog.Any("err", err))
		}
		r.dropped += len(dropped)
		if len(dropped) > 0 {
			l.Log.LogAttrs(ctx, slog.LevelDebug, "units conflicted, planning their services again", slog.Int("dropped", len(dropped)))
		}
	}
	switch {
	case proposed == 0:
		return idle, nil
	case applied > 0:
		return advanced, nil
	}
	return refused, nil
}

// maxNamed is the maximum number of services that a log record names.
const maxNamed = 5

// names returns the names of the first services to which the parcels belong.
func (r *round) names(b *batch, parcels []int) (names []string) {
	seen := make(map[id.ID]bool)
	for _, i := range parcels {
		if x := b.owners[i]; !seen[x] && len(names) < maxNamed {
			seen[x] = true
			names = append(names, r.snap.Service(x).GetSpec().GetName())
		}
	}
	return names
}

// sortedIDs returns the sorted keys of m.
func sortedIDs[V any](m map[id.ID]V) []id.ID {
	return slices.SortedFunc(maps.Keys(m), id.Compare)
}
