package dispatch

import (
	"log/slog"
	"testing"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/id"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestOnlyChangedGenerationsOfPinnedVolumesAreWrittenAndOnlyFromLevel7(t *testing.T) {
	t.Parallel()
	r, node, data := newReplica(t), nodeN(1), id.New()
	r.do(&logv1.Operation{Op: &logv1.Operation_PutVolume{PutVolume: &modelv1.Volume{Id: data.Bytes(), Name: "db", Node: node.Bytes()}}})
	agg := newAggregator(Config{Store: r.Store, Commit: r.commit, Raft: &fakeRaft{self: true}, Log: slog.New(slog.DiscardHandler)})
	report := func(what string, pinned, unpinned uint64, want int) {
		rest := agg.queueGenerations(r.Snapshot(), node, sanitizeDescription(&modelv1.NodeDescription{VolumeGenerations: []*modelv1.VolumeGeneration{
			{Id: data.Bytes(), Name: "db", Generation: pinned}, {Id: node.Bytes(), Name: "former", Generation: unpinned}, {Id: data.Bytes(), Name: "\x1b"},
		}}))
		ops := agg.generationOps()
		if len(ops) != want || len(rest.GetVolumeGenerations()) > 0 {
			t.Fatalf("%s: the leader writes %v and the description %v; want %d operations, and no generation in the description", what, ops, rest, want)
		}
		for _, op := range ops {
			r.do(op)
		}
	}
	report("below level 7", 3, 1, 0)
	r.do(&logv1.Operation{Op: &logv1.Operation_RaiseFeatureLevel{RaiseFeatureLevel: &logv1.RaiseFeatureLevel{Level: featurelevel.Seventh}}})
	report("at level 7", 3, 1, 1)
	report("a change of a volume without a pin", 3, 2, 0)
	report("a change", 4, 2, 1)

	parts := divideAssignments(newAssignedWork(node, nil).complete(r.Snapshot()))
	if got := parts[len(parts)-1].GetVolumes(); len(got) != 1 || got[0].GetGeneration() != 4 {
		t.Errorf("a session without tasks begins with %v, want generation 4 of db", got)
	}
}
