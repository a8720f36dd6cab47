package consensus

import (
	"bytes"
	"sync"
)

// A Result is the result of a proposal or read.
type Result struct {
	// Index is the index of the entry, if it was applied or conflicted. For a read it is
	// the index that must be applied before the state is read.
	Index uint64
	// Err is nil, the Machine's error, or an error of this package.
	Err error
}

// A Proposal is a transaction that waits for its result.
type Proposal struct {
	tx   []byte
	done chan Result // capacity 1: receives the only result, so sending never blocks
}

// NewProposal returns a proposal with the transaction tx.
func NewProposal(tx []byte) *Proposal {
	return &Proposal{tx: tx, done: make(chan Result, 1)}
}

// Done returns the channel that receives the proposal's only result.
func (p *Proposal) Done() <-chan Result { return p.done }

func (p *Proposal) complete(r Result) { p.done <- r }

// PendingProposals tracks the proposals that are in this member's log and have no result yet. The
// core adds them and the Applier completes them. An applied entry with the same (term,
// sequence) completes a proposal with the Machine's result. An applied entry of a later
// term refuses the proposals of earlier terms, because terms in a log never decrease.
type PendingProposals struct {
	mu      sync.Mutex // guards pending
	pending []inFlight // ordered by (term, sequence)
}

// inFlight is one entry that this member proposed.
type inFlight struct {
	term, sequence uint64
	nonce          []byte // of a ConfChange; nil for other entries
	proposals      []*Proposal
}

func (p *PendingProposals) add(f inFlight) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.pending = append(p.pending, f)
}

// drop removes the entry with this nonce, which did not enter the log, and completes its
// proposals with err.
func (p *PendingProposals) drop(nonce []byte, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for i := len(p.pending) - 1; i >= 0; i-- {
		if f := p.pending[i]; f.nonce != nil && bytes.Equal(f.nonce, nonce) {
			p.pending = append(p.pending[:i:i], p.pending[i+1:]...)
			f.complete(Result{Err: err}, nil)
			return
		}
	}
}

// applied completes the entry (term, sequence) if this member proposed it, and refuses
// the entries of earlier terms.
func (p *PendingProposals) applied(term, sequence uint64, nonce []byte, index uint64, errs []error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.refuseBefore(term)
	if len(p.pending) == 0 {
		return
	}
	if f := p.pending[0]; f.term == term && f.sequence == sequence && bytes.Equal(f.nonce, nonce) {
		p.pop()
		f.complete(Result{Index: index}, errs)
	}
}

// termStarted refuses the entries that were proposed before term.
func (p *PendingProposals) termStarted(term uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.refuseBefore(term)
}

func (p *PendingProposals) refuseBefore(term uint64) {
	for len(p.pending) > 0 && p.pending[0].term < term {
		p.pop().complete(Result{Err: ErrRefused}, nil)
	}
}

// snapshotRestored completes with ErrUnknown the entries that an installed snapshot may contain:
// those of terms before the snapshot's own, and those up to its last header.
func (p *PendingProposals) snapshotRestored(snapshotTerm, lastTerm, lastSequence uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for len(p.pending) > 0 {
		f := p.pending[0]
		if f.term >= snapshotTerm && (f.term != lastTerm || f.sequence > lastSequence) {
			return
		}
		p.pop().complete(Result{Err: ErrUnknown}, nil)
	}
}

// failAll completes all entries with err.
func (p *PendingProposals) failAll(err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for len(p.pending) > 0 {
		p.pop().complete(Result{Err: err}, nil)
	}
}

func (p *PendingProposals) pop() inFlight {
	f := p.pending[0]
	p.pending[0] = inFlight{}
	p.pending = p.pending[1:]
	return f
}

// complete completes each proposal of the entry with r, or with its own error from errs.
func (f inFlight) complete(r Result, errs []error) {
	for i, p := range f.proposals {
		one := r
		if i < len(errs) && errs[i] != nil {
			one.Err = errs[i]
		}
		p.complete(one)
	}
}
