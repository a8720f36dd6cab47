package rpc

import (
	"context"
	"path"
	"slices"
	"strings"
	"testing"

	"github.com/containerd/errdefs"
	"google.golang.org/grpc"

	"github.com/skep-project/skep/internal/featurelevel"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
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
		level   uint32
		sharing string
		calls   []string
	}{
		{5, "", []string{"GetCluster"}},
		{6, "", []string{"GetCluster", "UpdateService"}},
		{6, "all", []string{"GetCluster"}},
		{7, "all", []string{"GetCluster", "UpdateService"}},
	} {
		m := &olderManager{level: tt.level}
		mount := &modelv1.Mount{VolumeOptions: map[string]string{"sharing": tt.sharing}}
		template := &modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{Mounts: []*modelv1.Mount{mount}}}
		_, err := controlv1.NewControlClient(WithLevelCheck(m)).UpdateService(t.Context(), &controlv1.UpdateServiceRequest{Template: template, Canaries: 1})
		refused := errdefs.IsFailedPrecondition(err) && strings.Contains(HintOf(err), "--feature-level latest")
		if !slices.Equal(m.calls, tt.calls) || refused == slices.Contains(tt.calls, "UpdateService") {
			t.Errorf("sharing %q at level %d: calls %q and error %v, want the calls %q", tt.sharing, tt.level, m.calls, err, tt.calls)
		}
	}
}

func TestAUserWhoMayNotReadTheLevelSendsNoSettingAboveTheFloor(t *testing.T) {
	t.Parallel()
	denied := func() (uint32, error) { return 0, errdefs.ErrPermissionDenied }
	for level, sent := range map[uint32]bool{0: true, featurelevel.Floor: true, featurelevel.Floor + 1: false} {
		if err := CheckLevel(featurelevel.Need{Level: level}, denied); (err == nil) != sent {
			t.Errorf("a setting of level %d: got %v, want it sent: %v", level, err, sent)
		}
	}
}
