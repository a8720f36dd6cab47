package check

import (
	"slices"
	"testing"

	"github.com/skep-project/skep/agent/network/state"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
)

func TestAPeerThatIsDownIsNoFaultOfThisNode(t *testing.T) {
	i, err := New(&state.State{}, nil, &localv1.CheckNetworkRequest{DownNodes: []uint32{2}})
	if err != nil {
		t.Fatal(err)
	}
	i.faults = []fault{{text: "own"}, {text: "down", node: 2}, {text: "silent", node: 3}}
	if got, want := i.Response().GetFaults(), []string{"own", "silent"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
