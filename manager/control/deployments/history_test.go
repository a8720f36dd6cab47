package deployments

import (
	"slices"
	"testing"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestTheStacksWithoutATeamShareABound(t *testing.T) {
	t.Parallel()
	record := func(stack string, state modelv1.DeploymentState) *modelv1.Deployment {
		return &modelv1.Deployment{Stack: stack, State: state, Size: 64 << 20}
	}
	snap, next, ended := store.New().Snapshot(), record("c", running), record("a", succeeded)
	if remove, err := surplus(snap, []*modelv1.Deployment{ended}, next); len(remove) != 0 || err != nil {
		t.Errorf("at the bound: got %v, %v; want that all records stay", remove, err)
	}
	if remove, err := surplus(snap, []*modelv1.Deployment{ended, record("b", running)}, next); !slices.Equal(remove, []*modelv1.Deployment{ended}) || err != nil {
		t.Errorf("above the bound: got %v, %v; want that the ended deployment makes room", remove, err)
	}
	if _, err := surplus(snap, []*modelv1.Deployment{record("a", running), record("b", running)}, next); !errdefs.IsResourceExhausted(err) {
		t.Errorf("with running deployments: got %v, want a refusal", err)
	}
}
