package servicespec

import (
	"errors"
	"strings"
	"testing"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestPlaceholdersInTheOptionsOfVolumes(t *testing.T) {
	t.Parallel()
	global := &modelv1.ServiceSpec{Mode: &modelv1.ServiceSpec_Global{Global: &modelv1.Global{}}, Labels: map[string]string{"server": "a"}}
	replicated := &modelv1.ServiceSpec{Labels: map[string]string{"server": "a"}}
	const shared, password = "so its name must be, too: source=data-{{.Task.Slot}}", "a user who changes a label could send the password to another server"
	for _, tt := range []struct {
		service           *modelv1.ServiceSpec
		source, device, o string
		want              string // "": no error
	}{
		{replicated, "data", ":/export", "addr=192.0.2.7", ""},
		{replicated, "data", ":/export/{{.Node.Hostname}}", "addr=192.0.2.7", ""},
		{replicated, "data", ":/export/{{.Task.Slot}}", "addr=192.0.2.7", shared},
		{replicated, "data", ":/export/{{.Task.Name}}", "addr=192.0.2.7", shared},
		{replicated, "data-{{.Task.Slot}}", ":/export/{{.Task.Slot}}", "addr=192.0.2.7", ""},
		{replicated, "", ":/export/{{.Task.Slot}}", "addr=192.0.2.7", ""},
		{global, "data", ":/export/{{.Task.Slot}}", "addr=192.0.2.7", ""},
		{global, "data", ":/export/{{.Task.ID}}", "addr=192.0.2.7", shared},
		{replicated, "data", "//{{.Service.Labels.server}}/x", "username=web", ""},
		{replicated, "data", "//{{.Service.Labels.server}}/x", "username=web,password=x", password},
		{replicated, "data", "//files/x", `addr={{index .Service.Labels "server"}},password=x`, password},
		{replicated, "data", "//files/{{.Service.Name}}", "password=x", ""},
	} {
		template := &modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{Mounts: []*modelv1.Mount{{Type: modelv1.MountType_MOUNT_TYPE_VOLUME, Source: tt.source, Target: "/data",
			VolumeOptions: map[string]string{"type": "nfs", "device": tt.device, "o": tt.o}}}}}
		err := errors.Join(validateRunnable(template, tt.service)...)
		if (err == nil) != (tt.want == "") || err != nil && !strings.Contains(err.Error(), tt.want) {
			t.Errorf("source %q, device %q, o %q: %v; want %q", tt.source, tt.device, tt.o, err, tt.want)
		}
	}
}
