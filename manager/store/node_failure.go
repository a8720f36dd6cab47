package store

import (
	"bytes"
	"cmp"
	"slices"

	"google.golang.org/protobuf/proto"

	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

var nodeFailureOrder = order[*modelv1.NodeFailure]{less: func(a, b *modelv1.NodeFailure) bool { return bytes.Compare(a.GetId(), b.GetId()) < 0 }}

func (s *state) nodeFailure(key []byte) *modelv1.NodeFailure {
	f, _ := s.failures.get(&modelv1.NodeFailure{Id: key})
	return f
}

func (s *state) putNodeFailure(f *modelv1.NodeFailure) *Conflict {
	if bad := checkID(KindNodeFailure, f.GetId()); bad != nil {
		return bad
	}
	f.Meta = s.newMeta(s.nodeFailure(f.GetId()).GetMeta())
	put(s, &s.failures, f, Change{Kind: KindNodeFailure, Key: f.GetId()})
	return nil
}

func (s *state) removeNodeFailure(key []byte) {
	if f := s.nodeFailure(key); f != nil {
		drop(s, &s.failures, f, Change{Kind: KindNodeFailure, Key: key})
	}
}

// NodeFailures returns the recorded failures of nodes, the newest first.
func (s *Snapshot) NodeFailures() []*modelv1.NodeFailure {
	return slices.SortedStableFunc(s.state.failures.all(), func(a, b *modelv1.NodeFailure) int { return cmp.Compare(b.GetLostAt(), a.GetLostAt()) })
}

// PutNodeFailure writes the failure of a node. It must be new or made from the object that tx read.
func (tx *Tx) PutNodeFailure(f *modelv1.NodeFailure) error {
	if err := tx.checkBase(KindNodeFailure, f.GetId(), f.GetMeta()); err != nil {
		return err
	}
	f = proto.CloneOf(f)
	f.Meta = nil
	return tx.write(KindNodeFailure, f.GetId(), &logv1.Operation{Op: &logv1.Operation_PutNodeFailure{PutNodeFailure: f}})
}
