// Package storetest provides a store whose proposals are applied at once, for tests of
// packages that use a store.
//
// As with the real log, transactions travel as bytes, results come from apply, indexes
// increase by one, and log time never falls.
package storetest

import (
	"context"
	"sync"
	"time"

	"github.com/skep-project/skep/manager/store"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
)

// A Log is a Proposer without consensus.
type Log struct {
	// Before, if set, is called with each proposal before it is applied. If it returns an
	// error, the proposal fails with it. It may write to the store, to simulate a
	// concurrent transaction.
	Before func(tx []byte) error
	// Clock, if set, moves the clock of the log forward before each entry.
	Clock func() time.Time

	store *store.Store
	mu    sync.Mutex // guards clock and serializes apply
	clock time.Time
}

// New returns an empty store, a DB on it and the log between them. The clock of the log
// starts at a fixed time.
func New() (*store.Store, *store.DB, *Log) {
	s := store.New()
	l := &Log{store: s, clock: time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)}
	return s, store.NewDB(s, l), l
}

// Advance moves the clock of the log forward.
func (l *Log) Advance(d time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.clock = l.clock.Add(d)
}

// now returns the time of the next entry. The caller holds the lock.
func (l *Log) now() int64 {
	if l.Clock != nil && l.Clock().After(l.clock) {
		l.clock = l.Clock()
	}
	return l.clock.UnixNano()
}

// Propose applies tx as the next entry.
func (l *Log) Propose(ctx context.Context, tx []byte) (uint64, error) {
	if err := context.Cause(ctx); err != nil {
		return 0, err
	}
	if l.Before != nil {
		if err := l.Before(tx); err != nil {
			return 0, err
		}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	index := l.store.Snapshot().Index() + 1
	return index, l.store.Apply(index, l.now(), [][]byte{tx})[0]
}

// Do applies operations as one unit without expected versions, and returns its result.
func (l *Log) Do(ops ...*logv1.Operation) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	tx := &logv1.Transaction{Units: []*logv1.Unit{{Operations: ops}}}
	return l.store.ApplyProto(l.store.Snapshot().Index()+1, l.now(), []*logv1.Transaction{tx})[0]
}
