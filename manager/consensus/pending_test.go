package consensus

import (
	"errors"
	"testing"
)

// resultOf returns the result of p, and false while there is none.
func resultOf(p *Proposal) (Result, bool) {
	select {
	case r := <-p.Done():
		return r, true
	default:
		return Result{}, false
	}
}

func TestResultsOfADeposedLeadersProposals(t *testing.T) {
	t.Parallel()
	var pp PendingProposals
	p := make([]*Proposal, 6)
	for i := range p {
		p[i] = NewProposal(nil)
	}
	pp.add(inFlight{term: 3, sequence: 1, proposals: p[:2]})
	pp.add(inFlight{term: 3, sequence: 2, proposals: p[2:3]})
	pp.add(inFlight{term: 3, sequence: 3, proposals: p[3:4]})
	pp.add(inFlight{term: 5, sequence: 1, proposals: p[4:5]})
	pp.add(inFlight{term: 5, sequence: 2, proposals: p[5:6]})

	// The next leader commits the first entry. One of its two transactions conflicts.
	pp.applied(3, 1, nil, 10, []error{nil, errConflict})
	if r, ok := resultOf(p[0]); !ok || r.Err != nil || r.Index != 10 {
		t.Errorf("applied: %v %v", r, ok)
	}
	if r, ok := resultOf(p[1]); !ok || !errors.Is(r.Err, errConflict) {
		t.Errorf("conflicted: %v %v", r, ok)
	}
	if _, ok := resultOf(p[2]); ok {
		t.Error("a proposal got a result before its entry was applied")
	}
	// An entry of a later term refuses the remaining entries of term 3.
	pp.termStarted(4)
	for i := 2; i < 4; i++ {
		if r, ok := resultOf(p[i]); !ok || !errors.Is(r.Err, ErrRefused) {
			t.Errorf("proposal %d: %v %v, want ErrRefused", i, r, ok)
		}
	}
	// The snapshot includes (5, 1), whose result is unknown. (5, 2) still waits.
	pp.snapshotRestored(5, 5, 1)
	if r, ok := resultOf(p[4]); !ok || !errors.Is(r.Err, ErrUnknown) {
		t.Errorf("covered by a snapshot: %v %v, want ErrUnknown", r, ok)
	}
	if _, ok := resultOf(p[5]); ok {
		t.Error("a proposal after the snapshot got a result")
	}
	// A snapshot of a later term may include (5, 2).
	pp.snapshotRestored(7, 6, 4)
	if r, ok := resultOf(p[5]); !ok || !errors.Is(r.Err, ErrUnknown) {
		t.Errorf("covered by a later snapshot: %v %v, want ErrUnknown", r, ok)
	}
}

func TestAbandonedProposalsInTheLogHaveAnUnknownOutcome(t *testing.T) {
	t.Parallel()
	var p PendingProposals
	waiting, flying := NewProposal(nil), NewProposal(nil)
	p.add(inFlight{term: 1, sequence: 1, proposals: []*Proposal{flying}})
	c := &Core{cfg: CoreConfig{Pending: &p}}
	c.Propose(waiting)
	c.Abandon(ErrRefused)
	if r, _ := resultOf(waiting); !errors.Is(r.Err, ErrRefused) {
		t.Errorf("not in the log: %v, want ErrRefused", r.Err)
	}
	if r, _ := resultOf(flying); !errors.Is(r.Err, ErrUnknown) || errors.Is(r.Err, ErrRefused) {
		t.Errorf("in the log: %v, want only ErrUnknown", r.Err)
	}
}
