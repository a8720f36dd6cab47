package cli

import (
	"fmt"
	"testing"

	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

func TestFeatureLevelText(t *testing.T) {
	t.Parallel()
	node := func(name string) *controlv1.NodeFeatureLevel {
		return &controlv1.NodeFeatureLevel{Hostname: name, Version: "v1", FeatureLevel: 1}
	}
	many := &controlv1.FeatureLevelStatus{Level: 2, Available: 2, NodesBelowCount: 9}
	for n := range 9 {
		many.NodesBelow = append(many.NodesBelow, node(fmt.Sprint("w", n)))
	}
	for _, tt := range []struct {
		status *controlv1.FeatureLevelStatus
		want   string
	}{
		{&controlv1.FeatureLevelStatus{Level: 2, Available: 2}, "2"},
		{&controlv1.FeatureLevelStatus{Level: 1, Available: 1, ManagersBelow: []*controlv1.NodeFeatureLevel{node("dev02")}},
			"1; a higher level needs an upgrade of these managers: dev02 (v1)"},
		{&controlv1.FeatureLevelStatus{Level: 1, Available: 2, RaisedAt: 1e18},
			`1; becomes 2 at 2001-09-09T01:46:40Z, or now with "ctl swarm update --feature-level latest"`},
		{&controlv1.FeatureLevelStatus{Level: 6, Available: 7, Obstacles: []string{"dev01: a", "dev02: b"}},
			"6; it does not rise while that would close published ports: dev01: a; dev02: b"},
		{many, "2; nodes with an older version do not run services that need this level: w0 (v1), w1 (v1), w2 (v1), w3 (v1), w4 (v1), and 4 more"},
	} {
		if got := newFeatureLevelInfo(tt.status).text(); got != tt.want {
			t.Errorf("feature level: %s, want %s", got, tt.want)
		}
	}
	if newFeatureLevelInfo(nil) != nil {
		t.Error("got a feature level without one in the response, want nil")
	}
}
