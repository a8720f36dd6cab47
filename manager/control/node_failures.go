package control

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/control/lookup"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// maxNodeFailures limits the recorded failures. Beyond it, the oldest are deleted.
const maxNodeFailures = 100

// ListNodeFailures returns the last times that nodes were down.
func (s *Server) ListNodeFailures(context.Context, *controlv1.ListNodeFailuresRequest) (*controlv1.ListNodeFailuresResponse, error) {
	return &controlv1.ListNodeFailuresResponse{Failures: s.snapshot().NodeFailures()}, nil
}

// RecordNodeFailures writes which nodes are down, when their tasks ran again, and when they returned. The events have the
// same facts, but only in memory.
func RecordNodeFailures(ctx context.Context, db *store.DB) error {
	if len(changedFailures(db.Snapshot())) == 0 {
		return nil
	}
	_, err := db.Update(ctx, nil, func(tx *store.Tx) (err error) {
		for _, f := range changedFailures(tx.Base()) {
			err = errors.Join(err, tx.PutNodeFailure(f))
		}
		all := tx.NodeFailures()
		for _, f := range all[min(len(all), maxNodeFailures):] {
			err = errors.Join(err, tx.Delete(store.KindNodeFailure, f.GetId()))
		}
		return err
	})
	return err
}

// changedFailures returns the records that are missing or outdated.
func changedFailures(snap *store.Snapshot) (changed []*modelv1.NodeFailure) {
	recorded := snap.NodeFailures()
	for _, f := range recorded {
		if next := advanceFailure(snap, f); next != f {
			changed = append(changed, next)
		}
	}
	var missing []*modelv1.NodeFailure
	for n := range snap.Nodes() {
		f := unrecordedFailure(snap, n, recorded)
		if f != nil && (len(recorded) < maxNodeFailures || f.GetLostAt() > recorded[len(recorded)-1].GetLostAt()) { // else it would be deleted at once
			missing = append(missing, f)
		}
	}
	slices.SortStableFunc(missing, func(a, b *modelv1.NodeFailure) int { return cmp.Compare(b.GetLostAt(), a.GetLostAt()) })
	return append(changed, missing[:min(len(missing), maxNodeFailures)]...)
}

// unrecordedFailure returns the last failure of a node if it is not among the recorded ones, or nil. A host can restart before
// the leader gives it up, or while there is no leader: then only its new boot id shows the failure.
func unrecordedFailure(snap *store.Snapshot, n *modelv1.Node, recorded []*modelv1.NodeFailure) *modelv1.NodeFailure {
	status := n.GetStatus()
	at := status.GetRebootedAt()
	if lookup.IsDown(n) {
		at = status.GetLostSince()
	}
	covers := func(f *modelv1.NodeFailure) bool {
		return bytes.Equal(f.GetNode(), n.GetId()) && (f.GetLostAt() == at || !lookup.IsDown(n) && (f.GetBackAt() == 0 || f.GetBackAt() >= at))
	}
	if at == 0 || slices.ContainsFunc(recorded, covers) {
		return nil
	}
	sum := sha256.Sum256(binary.AppendVarint(slices.Clone(n.GetId()), at))
	f := &modelv1.NodeFailure{Id: sum[:id.Size], Node: n.GetId(), Name: display.NodeName(n), Reason: status.GetMessage(), LostAt: at}
	if !lookup.IsDown(n) {
		f.Reason, f.BackAt = "its host has restarted", at
		return f
	}
	lost := interruptedTasks(snap, f)
	f.Tasks, f.ReplacedAt = uint64(len(lost)), replacedAt(snap, lost)
	return f
}

// advanceFailure returns a copy of f with what has happened since, or f itself.
func advanceFailure(snap *store.Snapshot, f *modelv1.NodeFailure) *modelv1.NodeFailure {
	n := snap.Node(id.Of(f.GetNode()))
	if n == nil || f.GetBackAt() != 0 {
		return f
	}
	next := proto.CloneOf(f)
	if lost := n.GetStatus().GetLostSince(); lookup.IsReady(n) || lost > f.GetLostAt() {
		next.BackAt = cmp.Or(lost, now(snap))
	} else if f.GetReplacedAt() == 0 && f.GetTasks() > 0 {
		next.ReplacedAt = replacedAt(snap, interruptedTasks(snap, f))
	}
	if proto.Equal(next, f) {
		return f
	}
	return next
}

// interruptedTasks returns the tasks that should run on the node of f when the contact ended, and that another node can replace.
// The loss of a successor interrupts nothing.
func interruptedTasks(snap *store.Snapshot, f *modelv1.NodeFailure) (tasks []*store.Task) {
	for t := range snap.TasksByNode(id.Of(f.GetNode())) {
		if t.Slot != 0 && !display.IsSuccessor(t) && !t.Terminal() && t.Desired != taskstate.Remove && (t.Desired <= taskstate.Running || t.DesiredAt >= f.GetLostAt()) {
			tasks = append(tasks, t)
		}
	}
	return tasks
}

// replacedAt returns when the last slot of the lost tasks ran again, or 0 if one of them does not yet.
func replacedAt(snap *store.Snapshot, lost []*store.Task) (last int64) {
	for _, t := range lost {
		at := int64(0)
		for next := range snap.TasksBySlot(t.Service, t.Slot) {
			if at == 0 && next.Node != t.Node && next.CreatedIndex > t.CreatedIndex && (next.Observed == taskstate.Running || next.Observed == taskstate.Complete) {
				at = next.ObservedAt
			}
		}
		if at == 0 {
			return 0
		}
		last = max(last, at)
	}
	return last
}
