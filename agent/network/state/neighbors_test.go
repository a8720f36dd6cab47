package state

import (
	"fmt"
	"maps"
	"slices"
	"testing"

	"github.com/skep-project/skep/agent/network/overlay"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
)

// withNeighbors returns the state of node 5, which has no task and the peers 1 to 9.
func withNeighbors(t *testing.T, neighbors ...uint32) *State {
	t.Helper()
	in := &dispatchv1.NetworkState{DataPath: &dispatchv1.DataPath{Number: 5, Neighbors: neighbors}}
	for n := uint32(1); n <= 9; n++ {
		in.Peers = append(in.Peers, &dispatchv1.NetworkPeer{Number: n, Address: fmt.Sprint("192.0.2.", n), Hostname: fmt.Sprint("dev0", n)})
	}
	s, err := Parse(in, nil, false)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func TestANodeSurveysItsNeighborsFirstAndThenTheNodesAfterItself(t *testing.T) {
	t.Parallel()
	s := withNeighbors(t, 4, 6, 99) // the last one is no peer
	got := slices.Sorted(maps.Keys(s.NodesToSurvey(map[overlay.Number]none{1: {}, 2: {}, 6: {}, 9: {}}, 4)))
	if want := []overlay.Number{1, 4, 6, 9}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
	if !s.NeedsRouter() || withNeighbors(t).NeedsRouter() {
		t.Error("want a router with neighbors, and none without")
	}
}

func TestMessagesNameAPeerByItsHostName(t *testing.T) {
	t.Parallel()
	if got, want := withNeighbors(t, 2).NodeName(2), "dev02 (192.0.2.2)"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
