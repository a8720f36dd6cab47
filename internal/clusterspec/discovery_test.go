package clusterspec_test

import (
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/clusterspec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestDiscoverySeesOnlyTheTypeOfAHealthCheck(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct{ check, want *modelv1.HealthCheck }{
		{nil, nil},
		{&modelv1.HealthCheck{Retries: 3}, nil},
		{&modelv1.HealthCheck{Test: []string{"NONE"}}, &modelv1.HealthCheck{Test: []string{"NONE"}}},
		{&modelv1.HealthCheck{Test: []string{"CMD-SHELL", "ping --password hush"}, Retries: 3}, &modelv1.HealthCheck{Test: []string{"CMD-SHELL"}}},
	} {
		template := &modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{Health: tt.check}}
		if got := clusterspec.DiscoveredTemplate(template).GetContainer().GetHealth(); !proto.Equal(got, tt.want) {
			t.Errorf("%v is seen as %v, want %v", tt.check, got, tt.want)
		}
	}
}
