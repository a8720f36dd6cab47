package networks

import (
	"errors"
	"testing"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/manager/store/storetest"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestTheCheckOfAddressesBeginsWithTheLastUpgradeAndNeverEnds(t *testing.T) {
	t.Parallel()
	s, db, l := storetest.New()
	agent := func(n uint64, level uint32) *logv1.Operation {
		return &logv1.Operation{Op: &logv1.Operation_NodeObservation{NodeObservation: &logv1.NodeObservation{
			Node: num(n).Bytes(), Description: &modelv1.NodeDescription{Version: "v1", FeatureLevel: level},
		}}}
	}
	for _, step := range []struct {
		name string
		ops  []*logv1.Operation
		want bool
	}{
		{"below level 4", []*logv1.Operation{
			{Op: &logv1.Operation_PutCluster{PutCluster: &modelv1.Cluster{Id: num(9).Bytes()}}}, putNode(1), putNode(2), agent(1, featurelevel.Fourth), agent(2, featurelevel.Fourth),
		}, false},
		{"with an older agent", []*logv1.Operation{
			agent(2, featurelevel.Third), {Op: &logv1.Operation_RaiseFeatureLevel{RaiseFeatureLevel: &logv1.RaiseFeatureLevel{Level: featurelevel.Fourth}}},
		}, false},
		{"after its upgrade", []*logv1.Operation{agent(2, featurelevel.Fourth)}, true},
		{"after a node has claimed to be older", []*logv1.Operation{agent(1, featurelevel.Third)}, true},
	} {
		if err := errors.Join(l.Do(step.ops...), StartAddressCheck(t.Context(), db)); err != nil {
			t.Fatal(err)
		}
		if got := s.Snapshot().Cluster().GetChecksAddresses(); got != step.want {
			t.Errorf("%s: the nodes check addresses: %v, want %v", step.name, got, step.want)
		}
	}
}
