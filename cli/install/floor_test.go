package install

import (
	"errors"
	"os"
	"path/filepath"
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

func TestAManagerDoesNotGoBackToAVersionThatCannotReadItsLog(t *testing.T) {
	// Not parallel: a fork in another test could keep the script open for writing.
	program := filepath.Join(t.TempDir(), "ctl")
	if err := os.WriteFile(program, []byte("#!/bin/sh\necho 6\n"), 0o700); err != nil {
		t.Fatal(err)
	}
	at := func(level uint32) *controlv1.GetClusterResponse {
		return &controlv1.GetClusterResponse{Cluster: &modelv1.Cluster{FeatureLevel: level}}
	}
	previous := levelOf(t.Context(), program)
	if err := checkWayBack(at(7), previous); err == nil || !strings.Contains(err.Error(), "supports feature level 6, and the swarm is at level 7") {
		t.Errorf("after the rise: got %v, want a refusal", err)
	}
	if err := errors.Join(checkWayBack(at(6), previous), checkWayBack(nil, previous), checkWayBack(at(7), levelOf(t.Context(), program+"-missing"))); err != nil {
		t.Errorf("before the rise, on a worker, or without a previous version: %v", err)
	}
}
