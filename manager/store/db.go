package store

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/wait"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
)

// Proposer appends a transaction to the raft log. Propose returns after this store has
// applied the entry, with its index and the transaction's result from Apply. Other errors
// mean that the proposal was refused or that its outcome is unknown.
type Proposer interface {
	Propose(ctx context.Context, tx []byte) (index uint64, err error)
}

// DB changes a Store by optimistic transactions. It holds no lock while a transaction
// runs or is proposed. Transactions that conflicted on the same object queue for it, so
// they do not conflict with each other again. Other transactions do not wait.
type DB struct {
	store    *Store
	proposer Proposer
	queues   *conflictQueues
	// teams is the scope of ForTeams. Nil means the whole state.
	teams []string
	// initiator returns the initiator of an update for the audit trail. Both by and its result
	// may be nil.
	initiator func(context.Context) *logv1.Initiator
}

// NewDB returns a DB that reads s and proposes to p.
func NewDB(s *Store, p Proposer) *DB {
	return &DB{store: s, proposer: p, queues: &conflictQueues{}}
}

// Attribute sets the function that returns the initiator of an update from its context,
// for the audit trail. The function returns nil for the cluster's own work. Call
// Attribute before the first update.
func (db *DB) Attribute(by func(context.Context) *logv1.Initiator) { db.initiator = by }

// ForTeams returns a DB whose snapshots and transactions have the scope of [Snapshot.ForTeams].
func (db *DB) ForTeams(names []string) *DB {
	scoped := *db
	scoped.teams = append([]string{}, names...)
	return &scoped
}

// Store returns the store that db reads, or nil after ForTeams.
func (db *DB) Store() *Store {
	if db.teams != nil {
		return nil
	}
	return db.store
}

// Watch is [Store.Watch]. It has no scope: the caller reads the changed objects from Snapshot.
func (db *DB) Watch(keys ...Key) *Watch { return db.store.Watch(keys...) }

// Snapshot returns the current state.
func (db *DB) Snapshot() *Snapshot {
	if db.teams != nil {
		return db.store.Snapshot().ForTeams(db.teams)
	}
	return db.store.Snapshot()
}

// backoff has the pauses after conflicts. The actual wait is random, between half the
// backoff and all of it.
var backoff = wait.Backoff{First: 500 * time.Microsecond, Max: 50 * time.Millisecond}

// maxTries limits the attempts of an update. After the last one, the caller gets the conflict.
const maxTries = 10

// Update runs fn on a snapshot and proposes its writes. After a conflict it queues for
// the object, waits for a short backoff and runs fn again on a newer snapshot. After 10
// attempts it returns errdefs.ErrAborted with the name of the object. It also queues if
// other updates already wait for an object that fn relies on.
//
// Because fn may run several times, it must have no effect except on tx, and must
// generate ids outside. Update returns an error of fn unchanged.
//
// With req the transaction is applied at most once. If the request was applied before,
// Update returns *Duplicate without running fn, or ErrInvalidArgument if the id belonged
// to a different request.
//
// If Update returns nil, the store has applied index.
func (db *DB) Update(ctx context.Context, req *logv1.Request, fn func(*Tx) error) (index uint64, err error) {
	q := &queueTicket{queues: db.queues}
	defer q.releaseFrom(0)
	var initiator *logv1.Initiator
	if db.initiator != nil {
		initiator = db.initiator(ctx)
	}
	for try, queued := 0, 0; ; {
		unit, index, err := db.run(req, initiator, fn)
		if unit == nil || err != nil {
			return index, err
		}
		if contended := q.contendedObjects(unit); len(contended) > 0 && queued < maxTries {
			queued++ // limited, because each run of fn may rely on other objects
			if err := q.join(ctx, contended...); err != nil {
				return 0, fmt.Errorf("wait in the queue after a conflict: %w", err)
			}
			continue
		}
		index, err = db.proposeUnit(ctx, req, initiator, unit)
		again := (*retry)(nil)
		if !errors.As(err, &again) {
			return index, err
		}
		if try++; try == maxTries {
			return 0, fmt.Errorf("%s, after %d tries: %w", again.conflict.Error(), maxTries, errdefs.ErrAborted)
		}
		if err := q.waitForRetry(ctx, again.conflict, try); err != nil {
			return 0, fmt.Errorf("retry after a conflict: %w", err)
		}
	}
}

// retry wraps a Conflict that apply returned, to distinguish it from one that fn
// returned.
type retry struct{ conflict *Conflict }

func (r *retry) Error() string { return r.conflict.Error() }

// run runs fn once and returns its writes. The unit is nil if there is nothing to
// propose.
func (db *DB) run(req *logv1.Request, initiator *logv1.Initiator, fn func(*Tx) error) (*logv1.Unit, uint64, error) {
	snap := db.Snapshot()
	if r := snap.Answered(req.GetCaller(), req.GetId()); req != nil && r != nil {
		return nil, 0, checkDuplicate(req, duplicate(r))
	}
	tx := newTx(snap)
	if err := tx.run(fn); err != nil {
		return nil, 0, err
	}
	unit := tx.finish()
	if len(unit.GetOperations()) == 0 {
		return nil, snap.Index(), nil
	}
	if initiator != nil {
		unit.Audits = tx.serviceAudits()
	}
	return unit, 0, nil
}

// proposeUnit proposes the writes of one run.
func (db *DB) proposeUnit(ctx context.Context, req *logv1.Request, initiator *logv1.Initiator, unit *logv1.Unit) (uint64, error) {
	tx := &logv1.Transaction{Request: req, Units: []*logv1.Unit{unit}, Initiator: initiator}
	data, err := proto.Marshal(tx)
	if err != nil {
		return 0, fmt.Errorf("encode transaction: %w", err)
	}
	index, err := db.proposer.Propose(ctx, data)
	var c *Conflict
	var d *Duplicate
	switch {
	case err == nil:
		return index, db.store.WaitIndex(ctx, index)
	case errors.As(err, &d):
		return 0, checkDuplicate(req, d)
	case errors.As(err, &c):
		return 0, &retry{conflict: c}
	}
	return 0, err
}

// checkDuplicate returns d if req is a retry of the request that d answers, else an error.
func checkDuplicate(req *logv1.Request, d *Duplicate) error {
	if !bytes.Equal(req.GetHash(), d.Hash) {
		return fmt.Errorf("request id %x was used for another request, in entry %d: %w", req.GetId(), d.Index, errdefs.ErrInvalidArgument)
	}
	return d
}

// waitForRetry waits before a retry: first for the turn at the object of the conflict, then for
// the backoff.
func (q *queueTicket) waitForRetry(ctx context.Context, c *Conflict, try int) error {
	if err := q.join(ctx, objectKey(c.Kind, c.Key)); err != nil {
		return err
	}
	return pause(ctx, try)
}

// pause waits for the backoff of the given retry, counted from 1.
func pause(ctx context.Context, try int) error {
	d := backoff.After(try)
	t := time.NewTimer(d/2 + rand.N(d/2))
	defer t.Stop()
	select {
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-t.C:
		return nil
	}
}
