package placeholder

import (
	"slices"
	"testing"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestTheClusterVolumesOfASlotAreNamedOnceAndWithoutItsNode(t *testing.T) {
	t.Parallel()
	const cluster = modelv1.MountType_MOUNT_TYPE_CLUSTER
	for source, want := range map[string][]string{"{{.Service.Name}}-{{.Task.Slot}}": {"db-2"}, "logs": {"db-2", "logs"}, "{{.Node.ID}}": nil, "{{.Task.ID}}": nil} {
		template := &modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{Mounts: []*modelv1.Mount{
			{Type: cluster, Source: "db-2"}, {Type: modelv1.MountType_MOUNT_TYPE_VOLUME, Source: "local"}, {Type: cluster, Source: source},
		}}}
		got, err := ClusterVolumes(template, &modelv1.Service{Spec: &modelv1.ServiceSpec{Name: "db"}}, 2)
		if !slices.Equal(got, want) || (err != nil) != (want == nil) {
			t.Errorf("%s: got %q, %v; want %q", source, got, err, want)
		}
	}
}
