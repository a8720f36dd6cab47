// Package stats has the counters of a manager. Its wrappers count calls to the proposer,
// the dispatch server and the certificate authority; it also counts the objects of the
// state.
//
// It owns the counters of proposals, applied transactions, sessions, certificates and
// reconcile rounds. Package consensus owns those of the raft log. Package
// node/metrics gives all of them their names.
//
// Invariants: a wrapper forwards calls and errors unchanged and in order, and counting
// never blocks. No counter is per task, service or node, so their number does not grow
// with the cluster. Only the missing tasks are counted by service, for those that lack any, and the faults by node.
package stats

import (
	"context"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/meter"
)

// Counters has the counters of one manager. The zero value is ready to use.
type Counters struct {
	proposals [outcomes]meter.Counter
	propose   meter.DurationHistogram
	proposed  meter.Recent

	transactions [outcomes]meter.Counter
	apply        meter.DurationHistogram

	sessions sessions
	issued   [roles]meter.Counter
	refused  [calls]meter.Counter

	rounds    meter.DurationHistogram
	planned   meter.Counter
	dropped   meter.Counter
	lastRound gauge
}

// An Outcome is the result of a transaction.
type Outcome int

// The outcomes. A Refused transaction never reached the log; an Unknown one may have.
const (
	Applied Outcome = iota
	Conflicted
	Answered // the state already had a result for its request id
	Refused
	Unknown
	outcomes
)

var outcomeNames = [outcomes]string{"applied", "conflict", "answered", "refused", "unknown"}

// OutcomeOf returns the outcome that err stands for. err comes from a proposal or from one
// transaction of an applied entry.
func OutcomeOf(err error) Outcome {
	switch {
	case err == nil:
		return Applied
	case errdefs.IsConflict(err):
		return Conflicted
	case errdefs.IsAlreadyExists(err):
		return Answered
	case errdefs.IsUnknown(err):
		return Unknown
	}
	return Refused
}

// A proposer appends transactions to the log.
type proposer interface {
	Propose(ctx context.Context, tx []byte) (index uint64, err error)
}

// Proposer returns p with its proposals counted.
func (c *Counters) Proposer(p proposer) Proposer { return Proposer{c, p} }

// A Proposer counts the proposals that it forwards.
type Proposer struct {
	counters *Counters
	next     proposer
}

// Propose forwards tx.
func (p Proposer) Propose(ctx context.Context, tx []byte) (uint64, error) {
	begin := time.Now()
	index, err := p.next.Propose(ctx, tx)
	p.counters.proposals[OutcomeOf(err)].Inc()
	if err == nil {
		p.counters.propose.Since(begin)
		p.counters.proposed.Since(begin)
	}
	return index, err
}

// CommitTime returns the median duration of the last proposals that were committed in the given time before now. It is 0
// if there were none.
func (c *Counters) CommitTime(before time.Duration) time.Duration { return c.proposed.Median(before) }

// Apply counts one applied entry with n transactions. took is the time to apply it, and
// errs has the transactions' errors as Machine.Apply returns them.
func (c *Counters) Apply(took time.Duration, n int, errs []error) {
	c.apply.Observe(took)
	failed := 0
	for _, err := range errs {
		if err != nil {
			c.transactions[OutcomeOf(err)].Inc()
			failed++
		}
	}
	c.transactions[Applied].Add(n - failed)
}

// Round counts one round of the reconcile loop: the services that it planned, the units
// that conflicted, and the duration. A round without a planned service only sets Dirty
// to 0.
func (c *Counters) Round(services, dropped int, took time.Duration) {
	c.lastRound.set(services)
	if services == 0 {
		return
	}
	c.planned.Add(services)
	c.dropped.Add(dropped)
	c.rounds.Observe(took)
}
