package store

import (
	"bytes"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/id"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// compareGenerations stores the highest counter of each pinned volume of a node, and marks the volumes whose node reports a lower one.
// The mark only keeps tasks waiting. The node itself refuses older data, so a late report stops no task.
func (s *state) compareGenerations(node []byte, reported []*modelv1.VolumeGeneration) {
	for _, g := range reported {
		v := s.volume(g.GetId())
		if v == nil || v.GetName() != g.GetName() || !bytes.Equal(v.GetNode(), node) {
			continue
		}
		highest := v.GetGeneration()
		if v.GetMove() == nil { // the copy has got its counter from the value at the start of the move
			highest = max(highest, g.GetGeneration())
		}
		s.setGeneration(v, highest, g.GetGeneration() != 0 && g.GetGeneration() < highest)
	}
}

// clearOlder removes the marks from the volumes of a node whose agent was downgraded. That version can neither compare the
// counters nor accept older data.
func (s *state) clearOlder(n *modelv1.Node) {
	if featurelevel.OfNode(n.GetDescription()) >= featurelevel.Seventh {
		return
	}
	for _, v := range slices.Collect((&Snapshot{state: s}).VolumesByNode(id.Of(n.GetId()))) {
		s.setGeneration(v, v.GetGeneration(), false)
	}
}

// setGeneration writes v with these values. A new counter alone keeps the version, so that it does not conflict with the
// commands of operators.
func (s *state) setGeneration(v *modelv1.Volume, generation uint64, older bool) {
	if v.GetGeneration() == generation && v.GetOlder() == older {
		return
	}
	v = proto.CloneOf(v)
	if v.GetOlder() != older {
		v.Meta = s.newMeta(v.GetMeta())
	}
	v.Generation, v.Older = generation, older
	put(s, &s.volumes, v, volumeChange(v))
}
