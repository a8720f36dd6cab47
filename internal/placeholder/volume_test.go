package placeholder

import (
	"testing"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestPinnedVolumesHaveTheLabelsOfTheirSlot(t *testing.T) {
	t.Parallel()
	mount := &modelv1.Mount{Type: modelv1.MountType_MOUNT_TYPE_VOLUME, Source: "db-{{.Task.Slot}}", VolumeOptions: map[string]string{"pin": "true"},
		VolumeLabels: map[string]string{"replica": "{{.Service.Name}}.{{.Task.Slot}}"}}
	template := &modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{Mounts: []*modelv1.Mount{mount}}}
	got, err := PinnedVolumes(template, &modelv1.Service{Spec: &modelv1.ServiceSpec{Name: "shop"}}, 2)
	if err != nil || len(got) != 1 || got[0].Name != "db-2" || got[0].Labels["replica"] != "shop.2" {
		t.Errorf("volumes %v, %v; want db-2 with the label shop.2", got, err)
	}
	if mount.GetVolumeLabels()["replica"] != "{{.Service.Name}}.{{.Task.Slot}}" {
		t.Errorf("the template was changed to %v", mount)
	}
}
