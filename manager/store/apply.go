package store

import (
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/invariant"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
)

// Apply changes the state by one committed entry and returns the result of each
// transaction: nil, *Conflict, *Duplicate, *Partial or *Unreadable. Every replica runs
// it, so it must read only the entry and the state: no clock, no random number, no map
// order, no error that depends on the machine.
//
// clock is the proposer's clock in Unix nanoseconds, 0 for an entry without one. index
// must be greater than all earlier ones; gaps are allowed.
//
// Apply publishes one Snapshot per call and then wakes the watches. If one transaction is
// Unreadable, it applies and publishes nothing, and every transaction gets that error:
// the manager must stop.
func (s *Store) Apply(index uint64, clock int64, txs [][]byte) []error {
	parsed := make([]*logv1.Transaction, len(txs))
	for i, data := range txs {
		tx := &logv1.Transaction{}
		if err := proto.Unmarshal(data, tx); err != nil {
			return repeat(&Unreadable{Index: index, What: fmt.Sprintf("transaction %d is malformed", i)}, len(txs))
		}
		parsed[i] = tx
	}
	return s.apply(index, clock, parsed)
}

// ApplyProto is Apply for decoded transactions. It does not keep or change txs.
func (s *Store) ApplyProto(index uint64, clock int64, txs []*logv1.Transaction) []error {
	own := make([]*logv1.Transaction, len(txs))
	for i, tx := range txs {
		own[i] = proto.CloneOf(tx)
	}
	return s.apply(index, clock, own)
}

// apply takes ownership of txs: their messages become part of the state.
func (s *Store) apply(index uint64, clock int64, txs []*logv1.Transaction) []error {
	s.writing.Lock()
	defer s.writing.Unlock()
	for i, tx := range txs {
		if what := unreadable(tx); what != "" {
			return repeat(&Unreadable{Index: index, What: fmt.Sprintf("transaction %d %s", i, what)}, len(txs))
		}
	}
	cur := s.snap.Load()
	invariant.Check(index > cur.Index(), "entry %d applied at index %d", index, cur.Index())
	next := cur.fork()
	next.index, next.now = index, max(next.now, clock)
	next.dropReleasedAddresses()
	results := make([]error, len(txs))
	for i, tx := range txs {
		was, from := next.cluster.GetHistory(), len(next.changes)
		results[i] = next.transact(tx)
		next.undo = next.undo[:0]
		if applied(results[i]) {
			next.recordTransaction(cur.state, tx, appliedAudits(tx, results[i]), was, next.changes[from:])
		}
		for j := from; j < len(next.changes); j++ {
			next.changes[j].Initiator = tx.GetInitiator()
		}
	}
	if next.trail.Last() != cur.state.trail.Last() {
		next.note(Change{Kind: KindAudit})
	}
	next.dropOldAnswers()
	hash := next.hashRequested
	next.hashRequested = false
	s.publish(next)
	if hash {
		s.sendHashRequest()
	}
	return results
}

// applied reports whether a transaction with the result changed anything.
func applied(result error) bool {
	if result == nil {
		return true
	}
	_, partly := result.(*Partial) //nolint:errorlint // apply returns it unwrapped
	return partly
}

func repeat(err error, n int) []error {
	errs := make([]error, max(n, 1))
	for i := range errs {
		errs[i] = err
	}
	return errs
}

// unreadable describes the part of tx that this version does not know, "" if it knows
// everything. Apply must not skip unknown fields or operations.
func unreadable(tx *logv1.Transaction) string {
	if len(tx.ProtoReflect().GetUnknown()) > 0 {
		return "has a field of a later version"
	}
	for _, u := range tx.GetUnits() {
		if len(u.ProtoReflect().GetUnknown()) > 0 || slices.ContainsFunc(u.GetAudits(), unknownServiceAudit) {
			return "has a unit with a field of a later version"
		}
		for _, e := range u.GetExpects() {
			if !known(e.GetKind()) {
				return fmt.Sprintf("expects a version of an object of kind %d", e.GetKind())
			}
			if len(e.ProtoReflect().GetUnknown()) > 0 {
				return "has an expectation with a field of a later version"
			}
		}
		for _, op := range u.GetOperations() {
			if op.GetOp() == nil || len(op.ProtoReflect().GetUnknown()) > 0 {
				return "has an operation of a later version"
			}
			if d := op.GetDelete(); d != nil && !known(d.GetKind()) {
				return fmt.Sprintf("deletes an object of kind %d", d.GetKind())
			}
			if what := unknownInOperation(op); what != "" {
				return what
			}
		}
	}
	for _, plan := range tx.GetPlans() {
		if unknownMoves(plan) {
			return "has moves with a field of a later version"
		}
	}
	if unknownAudit(tx) {
		return "has a field for the audit trail of a later version"
	}
	return ""
}

// transact applies one transaction to the working state.
func (s *state) transact(tx *logv1.Transaction) error {
	if req := tx.GetRequest(); req != nil {
		return s.applyRequest(req, tx)
	}
	var p Partial
	number := 0
	count := func(c *Conflict) {
		if c != nil {
			p.Units = append(p.Units, number)
			p.Conflicts = append(p.Conflicts, c)
		}
		number++
	}
	for _, u := range tx.GetUnits() {
		count(s.unit(u))
	}
	for _, plan := range tx.GetPlans() {
		a := s.newPlanApplier(plan)
		for _, move := range plan.GetSlots() {
			count(a.move(move))
		}
	}
	switch {
	case len(p.Units) == 0:
		return nil
	case number == 1:
		return p.Conflicts[0]
	}
	return &p
}

// applyRequest applies the single unit of a request at most once (see "Idempotent requests" in
// ordering-rules.md).
func (s *state) applyRequest(req *logv1.Request, tx *logv1.Transaction) error {
	if r, ok := s.answered.get(&logv1.CompletedRequest{Request: req}); ok {
		return duplicate(r)
	}
	units := tx.GetUnits()
	if len(units) != 1 || len(tx.GetPlans()) > 0 {
		return conflictf(0, nil, "request with %d units and %d moves, want one unit", len(units), len(tx.GetPlans()))
	}
	if c := s.unit(units[0]); c != nil {
		return c
	}
	put(s, &s.answered, &logv1.CompletedRequest{Request: req, Index: s.index, At: s.now}, Change{})
	return nil
}

func duplicate(r *logv1.CompletedRequest) *Duplicate {
	d := &Duplicate{Hash: r.GetRequest().GetHash(), Index: r.GetIndex()}
	for _, b := range r.GetRequest().GetObjects() {
		d.Objects = append(d.Objects, id.Of(b))
	}
	return d
}

// Limits for the results of answered requests, in log time and in number. The newest
// minAnswered stay at any age: if a leader's clock jumps by a day, all results are a day
// old at once, while clients still retry.
const (
	maxAnsweredAge = 24 * 3600 * 1e9
	maxAnswered    = 100_000
	minAnswered    = 10_000
	// From feature level 2 on, a result stays for at least a minute, because a busy
	// cluster answers 100,000 requests before a client stops retrying. The limit of a
	// million protects the managers from a client in a loop.
	minAnsweredAge      = 60 * 1e9
	maxRecentlyAnswered = 1_000_000
)

// dropOldAnswers deletes the oldest results beyond the limits.
func (s *state) dropOldAnswers() {
	for {
		oldest, ok := s.answered.min(answeredByIndex)
		kept := s.answered.len()
		if !ok || kept <= minAnswered || oldest.GetAt() >= s.now-maxAnsweredAge && kept <= maxAnswered {
			return
		}
		if recent := oldest.GetAt() >= s.now-minAnsweredAge && kept <= maxRecentlyAnswered; recent && keepsRecentResults(s.cluster) {
			return
		}
		drop(s, &s.answered, oldest, Change{})
	}
}

// unit applies u completely, or rolls it back and returns the cause.
func (s *state) unit(u *logv1.Unit) *Conflict {
	for _, e := range u.GetExpects() {
		if c := s.expect(e); c != nil {
			return c
		}
	}
	undo, changes := s.mark()
	for _, op := range u.GetOperations() {
		if c := s.operate(op); c != nil {
			s.rollback(undo, changes)
			return c
		}
	}
	return nil
}

func (s *state) expect(e *logv1.Expect) *Conflict {
	have := s.version(e.GetKind(), e.GetKey())
	if have == e.GetVersion() {
		return nil
	}
	return outdated(e.GetKind(), e.GetKey(), have, e.GetVersion())
}

// outdated returns the Conflict of an object whose version is not the expected one.
func outdated(kind logv1.Kind, key []byte, have, want uint64) *Conflict {
	switch {
	case have == 0:
		return conflictf(kind, key, "does not exist, expected version %d", want)
	case want == 0:
		return conflictf(kind, key, "exists already, with version %d", have)
	}
	return conflictf(kind, key, "has version %d, expected %d", have, want)
}

// conflictf returns a Conflict of one object.
func conflictf(kind logv1.Kind, key []byte, format string, args ...any) *Conflict {
	return &Conflict{Kind: kind, Key: key, What: fmt.Sprintf(format, args...)}
}

// version returns the version that an Expect of the object compares, 0 if it does not
// exist.
func (s *state) version(kind logv1.Kind, key []byte) uint64 {
	if !known(kind) {
		return 0
	}
	return kinds[kind].version(s, key)
}
