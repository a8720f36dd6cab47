package store

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
)

// Limits for one proposal and for the proposals in flight.
const (
	maxProposalBytes      = 1 << 20
	maxProposalOperations = 5_000
	maxProposalsInFlight  = 8
)

// A PlannedUnit is the smallest part of a proposal: a unit, or the plan of a service, whose
// moves are independent units. Exactly one field is set.
type PlannedUnit struct {
	Unit  *logv1.Unit
	Moves *logv1.ServicePlan
}

// Units returns the number of units in p.
func (p PlannedUnit) Units() int {
	if p.Moves != nil {
		return len(p.Moves.GetSlots())
	}
	return 1
}

// operations returns the minimum number of operations in p.
func (p PlannedUnit) operations() int {
	if p.Moves != nil {
		return len(p.Moves.GetSlots())
	}
	return len(p.Unit.GetOperations())
}

// size returns the encoded size of p in a transaction, in bytes.
func (p PlannedUnit) size() int {
	if p.Moves != nil {
		return protowire.SizeBytes(proto.Size(p.Moves)) + protowire.SizeTag(3)
	}
	return protowire.SizeBytes(proto.Size(p.Unit)) + protowire.SizeTag(2)
}

// Units proposes independent units: apply accepts or drops each of them separately.
// dropped contains the index of a planned unit once for each of its dropped units, ascending.
// Units does not split planned units. It packs them into proposals of at most 1 MiB and 5,000
// operations, with 8 in flight, so they can be applied in any order.
//
// Units waits for all proposals, even after an error, so that the next plan sees their
// changes. With an error, failed contains the indexes of the planned units whose proposal
// failed. If the proposal got no answer, its outcome is unknown.
func (db *DB) Units(ctx context.Context, planned []PlannedUnit) (dropped, failed []int, err error) {
	proposals := pack(planned)
	results, errs := make([][]int, len(proposals)), make([]error, len(proposals))
	var g errgroup.Group
	g.SetLimit(maxProposalsInFlight)
	for i, p := range proposals {
		g.Go(func() error {
			results[i], errs[i] = db.propose(ctx, p)
			return nil
		})
	}
	_ = g.Wait() // the goroutines store their errors in errs
	for i, p := range proposals {
		if errs[i] != nil {
			failed = append(append(failed, p.units...), slices.Compact(slices.Clone(p.moves))...)
		}
	}
	dropped = slices.Concat(results...)
	slices.Sort(dropped)
	slices.Sort(failed)
	return dropped, failed, errors.Join(errs...)
}

// proposal is a transaction that fits into one entry.
type proposal struct {
	tx logv1.Transaction
	// units and moves are the indexes of the planned units in tx. moves has one element for
	// each move, because each counts as a unit.
	units, moves []int
}

// pack divides planned units into proposals. One that exceeds the limits gets its own
// proposal.
func pack(planned []PlannedUnit) []*proposal {
	var out []*proposal
	size, ops := 0, 0
	for i, p := range planned {
		n := p.size()
		if i == 0 || size+n > maxProposalBytes || ops+p.operations() > maxProposalOperations {
			out = append(out, &proposal{})
			size, ops = 0, 0
		}
		out[len(out)-1].add(i, p)
		size, ops = size+n, ops+p.operations()
	}
	return out
}

func (p *proposal) add(number int, u PlannedUnit) {
	if u.Moves == nil {
		p.tx.Units = append(p.tx.Units, u.Unit)
		p.units = append(p.units, number)
		return
	}
	p.tx.Plans = append(p.tx.Plans, u.Moves)
	for range u.Moves.GetSlots() {
		p.moves = append(p.moves, number)
	}
}

// propose proposes p and returns the index of the planned unit for each dropped unit.
func (db *DB) propose(ctx context.Context, p *proposal) ([]int, error) {
	data, err := proto.Marshal(&p.tx)
	if err != nil {
		return nil, fmt.Errorf("encode transaction: %w", err)
	}
	index, err := db.proposer.Propose(ctx, data)
	numbers := slices.Concat(p.units, p.moves)
	var partial *Partial
	var conflict *Conflict
	switch {
	case err == nil:
		return nil, db.store.WaitIndex(ctx, index)
	case errors.As(err, &partial):
		dropped := make([]int, len(partial.Units))
		for i, unit := range partial.Units {
			dropped[i] = numbers[unit]
		}
		return dropped, nil
	case errors.As(err, &conflict):
		return numbers[:1], nil
	}
	return nil, err
}
