package servicespec

import (
	"testing"
	"time"

	"github.com/skep-project/skep/internal/featurelevel"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestServicesWithDataAMinimumOrAChosenTimeMonitorEachStep(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name  string
		spec  *modelv1.ServiceSpec
		mount *modelv1.Mount
		want  bool
	}{
		{name: "default settings"},
		{name: "tmpfs", mount: &modelv1.Mount{Type: modelv1.MountType_MOUNT_TYPE_TMPFS}},
		{name: "a read-only volume", mount: &modelv1.Mount{Type: modelv1.MountType_MOUNT_TYPE_VOLUME, ReadOnly: true}},
		{name: "a read-only bind mount", mount: &modelv1.Mount{Type: modelv1.MountType_MOUNT_TYPE_BIND, ReadOnly: true}},
		{name: "a volume", mount: &modelv1.Mount{Type: modelv1.MountType_MOUNT_TYPE_VOLUME}, want: true},
		{name: "a cluster volume", mount: &modelv1.Mount{Type: modelv1.MountType_MOUNT_TYPE_CLUSTER}, want: true},
		{name: "a bind mount", mount: &modelv1.Mount{Type: modelv1.MountType_MOUNT_TYPE_BIND}, want: true},
		{name: "a minimum", spec: &modelv1.ServiceSpec{Update: DefaultUpdate(), MinAvailable: new(uint64(2))}, want: true},
		{name: "the default time on request", spec: &modelv1.ServiceSpec{Update: DefaultUpdate(), MonitorsEachStep: true}, want: true},
		{name: "another time", spec: &modelv1.ServiceSpec{Update: &modelv1.UpdateConfig{Monitor: int64(time.Second)}}, want: true},
	} {
		template := &modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{}}
		if tt.mount != nil {
			template.Container.Mounts = []*modelv1.Mount{tt.mount}
		}
		if tt.spec == nil {
			tt.spec = &modelv1.ServiceSpec{Update: DefaultUpdate()}
		}
		if got := MonitorsEachStep(featurelevel.Seventh, tt.spec, template); got != tt.want {
			t.Errorf("%s: got %v, want %v", tt.name, got, tt.want)
		}
		if !MonitorsEachStep(featurelevel.Seventh-1, tt.spec, template) {
			t.Errorf("%s: got false below the seventh level, want true", tt.name)
		}
	}
}
