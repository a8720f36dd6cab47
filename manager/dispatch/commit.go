package dispatch

import (
	"context"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// queueReports adds the reports of a message to the batch for the next commit. The caller holds
// agg.mu.
func (agg *aggregator) queueReports(c *relayConn, req *dispatchv1.RelayRequest) {
	if n := len(agg.reportBatches); n == 0 || agg.reportBatches[n-1].tasks >= maxBatchTasks {
		agg.reportBatches = append(agg.reportBatches, newReportBatch(time.Now()))
	}
	b := agg.reportBatches[len(agg.reportBatches)-1]
	for _, r := range req.GetReports() {
		b.add(r)
		b.urgent = b.urgent || preparesSuccessor(agg.cfg.Store.Snapshot(), r)
	}
	b.acks = append(b.acks, ack{conn: c, sequence: req.GetSequence()})
}

// commit commits the received reports, one batch after the other. Reports that arrive
// during a commit form the next batch.
func (agg *aggregator) commit(ctx context.Context) error {
	for {
		units, done, due := agg.batch(time.Now())
		for _, u := range units { // an entry has one unit, and there is rarely more than one
			if err := agg.cfg.Commit(ctx, []*logv1.Unit{u}); err != nil {
				// The leader does not acknowledge them, so the managers send the reports
				// and announcements again to the next leader.
				return fmt.Errorf("commit node reports: %w", err)
			}
		}
		if agg.acknowledgeBatch(done) || len(units) > 0 {
			continue
		}
		if err := agg.waitForWork(ctx, due); err != nil {
			return err
		}
	}
}

// committedBatch has the reports and announcements that are acknowledged after a commit.
type committedBatch struct {
	reports       *reportBatch
	announcements []committedAnnouncement
}

// acknowledgeBatch sends the acknowledgements of w. It returns false if w is empty.
func (agg *aggregator) acknowledgeBatch(w committedBatch) bool {
	for _, a := range w.announcements {
		agg.acknowledge(a)
	}
	if w.reports != nil {
		w.reports.acknowledge()
	}
	return w.reports != nil || len(w.announcements) > 0
}

// waitForWork waits for new reports, or until due if that is not zero.
func (agg *aggregator) waitForWork(ctx context.Context, due time.Time) error {
	var timer <-chan time.Time
	if !due.IsZero() {
		t := time.NewTimer(time.Until(due))
		defer t.Stop()
		timer = t.C
	}
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-agg.wake:
	case <-timer:
	}
	return nil
}

// batch returns the units of the next commit, whose operations never conflict, and what
// to acknowledge after it. It includes reports if they are due or if there is something
// else to commit. If it returns no unit, due is the time of the next commit, or zero if
// nothing waits.
func (agg *aggregator) batch(now time.Time) (units []*logv1.Unit, taken committedBatch, due time.Time) {
	agg.mu.Lock()
	defer agg.mu.Unlock()
	ops, snap := agg.nodeStatusOps(), agg.cfg.Store.Snapshot()
	taken.announcements, agg.announcements = agg.announcements, nil
	if len(agg.reportBatches) > 0 {
		due = agg.reportBatches[0].due(agg.lastCommit, snap.TasksUnderWay())
		if len(ops) > 0 || len(agg.reportBatches) > 1 || !now.Before(due) {
			taken.reports = agg.reportBatches[0]
			agg.reportBatches = slices.Delete(agg.reportBatches, 0, 1)
			ops = append(ops, taken.reports.operations(snap)...)
		}
	}
	if len(ops) == 0 {
		return nil, taken, due
	}
	agg.lastCommit = now
	return splitUnits(ops), taken, due
}

// unitBytes is the approximate size of a unit. If a unit did not fit into an entry, this
// leader and each later one would fail as long as the agent repeats its message.
const unitBytes = 256 << 10

// splitUnits divides operations into units of about unitBytes. The operations commute.
func splitUnits(ops []*logv1.Operation) (units []*logv1.Unit) {
	size := unitBytes
	for _, op := range ops {
		if size >= unitBytes {
			units, size = append(units, &logv1.Unit{}), 0
		}
		u := units[len(units)-1]
		u.Operations = append(u.Operations, op)
		size += proto.Size(op)
	}
	return units
}

// nodeStatusOps returns the changed node statuses and descriptions, and the pending events. The
// caller holds agg.mu.
func (agg *aggregator) nodeStatusOps() []*logv1.Operation {
	ops := agg.leases.events
	agg.leases.events = nil
	for _, c := range agg.leases.takeChanges() {
		desc := agg.descriptions[c.node]
		delete(agg.descriptions, c.node)
		ops = append(ops, nodeObservationOp(c.node, c.status, desc))
	}
	for node, desc := range agg.descriptions { // new descriptions of nodes with an unchanged status
		if l := agg.leases.nodes[node]; l != nil {
			ops = append(ops, nodeObservationOp(node, l.status, desc))
		}
		delete(agg.descriptions, node)
	}
	ops = append(ops, agg.generationOps()...)
	for _, e := range agg.events {
		ops = append(ops, &logv1.Operation{Op: &logv1.Operation_Event{Event: e}})
	}
	ops = append(ops, agg.endedLeases...)
	agg.events, agg.endedLeases = nil, nil
	return ops
}

// takeChanges returns the nodes whose status is to be committed, ordered by id, and clears
// the list.
func (l *leases) takeChanges() []statusChange {
	if len(l.dirty) == 0 {
		return nil
	}
	out := make([]statusChange, 0, len(l.dirty))
	for node := range l.dirty {
		out = append(out, statusChange{node: node, status: l.nodes[node].status})
	}
	clear(l.dirty)
	slices.SortFunc(out, func(a, b statusChange) int { return id.Compare(a.node, b.node) })
	return out
}

// A statusChange is the changed status of one node.
type statusChange struct {
	node   id.ID
	status *modelv1.NodeStatus
}

func nodeObservationOp(node id.ID, status *modelv1.NodeStatus, desc *modelv1.NodeDescription) *logv1.Operation {
	return &logv1.Operation{Op: &logv1.Operation_NodeObservation{NodeObservation: &logv1.NodeObservation{
		Node: node.Bytes(), Status: status, Description: desc,
	}}}
}
