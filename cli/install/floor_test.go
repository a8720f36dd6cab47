package install

import (
	"strings"
	"testing"

	"github.com/skep-project/skep/internal/featurelevel"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestAManagerIsNotUpgradedPastAnOlderSwarmOrNode(t *testing.T) {
	t.Parallel()
	const floor = featurelevel.Floor
	swarm := func(level uint32, below ...*controlv1.NodeFeatureLevel) *controlv1.GetClusterResponse {
		return &controlv1.GetClusterResponse{Cluster: &modelv1.Cluster{FeatureLevel: level}, FeatureLevel: &controlv1.FeatureLevelStatus{NodesBelow: below}}
	}
	for name, tt := range map[string]struct {
		swarm *controlv1.GetClusterResponse
		want  string
	}{
		"no answer":                     {},
		"at the floor":                  {swarm: swarm(floor)},
		"a node at the floor":           {swarm: swarm(floor+1, &controlv1.NodeFeatureLevel{Version: "v0.4.0", FeatureLevel: floor})},
		"a node that has not connected": {swarm: swarm(floor, &controlv1.NodeFeatureLevel{FeatureLevel: 1})},
		"a swarm without a level":       {swarm(0), "the swarm is at feature level 1"},
		"below the floor":               {swarm(5), "the swarm is at feature level 5"},
		"a node below the floor":        {swarm(floor, &controlv1.NodeFeatureLevel{Hostname: "w1", Version: "v0.3.0", FeatureLevel: 5}), "refuse these nodes: w1 (v0.3.0)"},
	} {
		if err := checkFloor(tt.swarm); (err != nil) != (tt.want != "") || err != nil && !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%s: got %v, want %q", name, err, tt.want)
		}
	}
}
