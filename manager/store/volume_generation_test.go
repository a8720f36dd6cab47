package store

import (
	"math"
	"testing"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/id"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func opGeneration(node id.ID, name string, generation uint64) *logv1.Operation {
	op := opSeen(node, nil, nil)
	op.GetNodeObservation().VolumeGenerations = []*modelv1.VolumeGeneration{{Id: data1.Bytes(), Name: name, Generation: generation}}
	return op
}

func TestAVolumeIsOlderWhileItsNodeReportsLessThanTheHighestGeneration(t *testing.T) {
	t.Parallel()
	s := small(t)
	must(t, s, opHistory(featurelevel.Seventh, "one"), opVolume(data1, "db", node1))
	move := opVolume(data1, "db", node1)
	move.GetPutVolume().Move = &modelv1.VolumeMove{To: node2.Bytes(), Until: math.MaxInt64}
	for _, step := range []struct {
		name              string
		op                *logv1.Operation
		generation        uint64
		older, newVersion bool
	}{
		{name: "the first report", op: opGeneration(node1, "db", 5), generation: 5},
		{name: "a copy on another node", op: opGeneration(node2, "db", 9), generation: 5},
		{name: "a leftover under another name", op: opGeneration(node1, "db-before", 1), generation: 5},
		{name: "a lower value", op: opGeneration(node1, "db", 4), generation: 5, older: true, newVersion: true},
		{name: "a description", op: opSeen(node1, nil, &modelv1.NodeDescription{FeatureLevel: featurelevel.Seventh}), generation: 5, older: true},
		{name: "the newer disk", op: opGeneration(node1, "db", 5), generation: 5, newVersion: true},
		{name: "no counter", op: opGeneration(node1, "db", 0), generation: 5},
		{name: "a lower value again", op: opGeneration(node1, "db", 1), generation: 5, older: true, newVersion: true},
		{name: "a downgrade", op: opSeen(node1, nil, &modelv1.NodeDescription{FeatureLevel: featurelevel.Floor}), generation: 5, newVersion: true},
		{name: "a command that has read no generation", op: move, generation: 5, newVersion: true},
		{name: "a late report during the move", op: opGeneration(node1, "db", 7), generation: 5},
	} {
		before := s.Snapshot().Volume(data1).GetMeta().GetVersion()
		must(t, s, step.op)
		v := s.Snapshot().Volume(data1)
		if v.GetGeneration() != step.generation || v.GetOlder() != step.older || (v.GetMeta().GetVersion() != before) != step.newVersion {
			t.Errorf("after %s: got %v; want generation %d, older: %t, a new version: %t", step.name, v, step.generation, step.older, step.newVersion)
		}
	}
}
