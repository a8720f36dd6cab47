package rpc

import (
	"context"
	"path"
	"slices"
	"testing"

	"github.com/containerd/errdefs"
	"google.golang.org/grpc"

	"github.com/skep-project/skep/internal/featurelevel"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// olderManager accepts every request, as a manager does that ignores the fields that it does not know.
type olderManager struct {
	grpc.ClientConnInterface
	level uint32
	calls []string
}

func (m *olderManager) Invoke(_ context.Context, method string, _, resp any, _ ...grpc.CallOption) error {
	m.calls = append(m.calls, path.Base(method))
	if cluster, ok := resp.(*controlv1.GetClusterResponse); ok {
		cluster.FeatureLevel = &controlv1.FeatureLevelStatus{Level: m.level}
	}
	return nil
}

func TestARequestAboveTheLevelOfTheSwarmIsNotSent(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		level    uint32
		canaries uint64
		calls    []string
	}{
		{4, 0, []string{"UpdateService"}},
		{4, 1, []string{"GetCluster"}},
		{5, 1, []string{"GetCluster", "UpdateService"}},
	} {
		m := &olderManager{level: tt.level}
		_, err := controlv1.NewControlClient(WithLevelCheck(m)).UpdateService(t.Context(), &controlv1.UpdateServiceRequest{Canaries: tt.canaries})
		refused := errdefs.IsFailedPrecondition(err) && HintOf(err) == FeatureLevelHint
		if !slices.Equal(m.calls, tt.calls) || refused == slices.Contains(tt.calls, "UpdateService") {
			t.Errorf("%d canaries at level %d: calls %q and error %v, want the calls %q", tt.canaries, tt.level, m.calls, err, tt.calls)
		}
	}
}

func TestAUserWhoMayNotReadTheLevelSendsNoSettingAfterTheFifth(t *testing.T) {
	t.Parallel()
	denied := func() (uint32, error) { return 0, errdefs.ErrPermissionDenied }
	for level, sent := range map[uint32]bool{featurelevel.Fifth: true, featurelevel.Sixth: false} {
		if err := CheckLevel(featurelevel.Need{Level: level}, denied); (err == nil) != sent {
			t.Errorf("a setting of level %d: got %v, want it sent: %v", level, err, sent)
		}
	}
}
