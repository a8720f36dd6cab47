package servicespec

import (
	"errors"
	"strings"
	"testing"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestAMistakeForLaterSlotsIsFoundAtOnce(t *testing.T) {
	t.Parallel()
	c := &modelv1.ContainerSpec{Env: []string{`ROLE={{if eq .Task.Slot "1"}}primary{{else}}replica{{.Task.Sot}}{{end}}`}}
	if errs := validateRunnable(&modelv1.TaskTemplate{Container: c}, nil); len(errs) != 1 || errs[0].Error() != "env ROLE: unknown placeholder .Task.Sot" {
		t.Errorf("errors %v, want one about .Task.Sot", errs)
	}
}

func TestValidateTemplate(t *testing.T) {
	t.Parallel()
	volume := func(source, subpath string) []*modelv1.Mount {
		return []*modelv1.Mount{{Type: modelv1.MountType_MOUNT_TYPE_VOLUME, Source: source, Target: "/data", VolumeSubpath: subpath}}
	}
	service := &modelv1.ServiceSpec{Name: strings.Repeat("a", 40), Labels: map[string]string{"tier": "front"}}
	for _, tt := range []struct {
		c    *modelv1.ContainerSpec
		want string // "": no error
	}{
		{&modelv1.ContainerSpec{}, ""},
		{&modelv1.ContainerSpec{Hostname: "{{.Service.Name}}-{{.Task.Slot}}-{{.Node.Hostname}}-{{.Service.Labels.tier}}"}, ""},
		{&modelv1.ContainerSpec{Sysctls: map[string]string{"kernel.msgmax": "9000"}}, ""},
		{&modelv1.ContainerSpec{Hostname: "{{.Bogus}}"}, "hostname"},
		{&modelv1.ContainerSpec{Hostname: "{{.Service.Name}}-{{.Task.Slot}}.example.com-and-more-of-it"}, "has 69 characters, Linux allows 64"},
		{&modelv1.ContainerSpec{Env: []string{"A={{.Service.Name"}}, "env"},
		{&modelv1.ContainerSpec{Env: []string{"A={{.Service.Labels.none}}"}}, "env"},
		{&modelv1.ContainerSpec{Init: true, Devices: []*modelv1.Device{{Source: "/dev/fuse"}, {Source: "nvidia.com/gpu=0"}}}, ""},
		{&modelv1.ContainerSpec{Devices: []*modelv1.Device{{Source: "fuse"}}}, "want the path of a device"},
		{&modelv1.ContainerSpec{Devices: []*modelv1.Device{{Source: "/dev/a"}, {Source: "/dev/b", Target: "/dev/a"}}}, `has another device at "/dev/a"`},
		{&modelv1.ContainerSpec{Mounts: volume("", "")}, ""},
		{&modelv1.ContainerSpec{Mounts: volume("{{.Service.Name}}-{{.Task.Slot}}", "a/b")}, ""},
		{&modelv1.ContainerSpec{Mounts: volume("/data", "")}, "mount at /data: volume \"/data\": a path needs type=bind"},
		{&modelv1.ContainerSpec{Mounts: volume("-{{.Task.Slot}}", "")}, "letter or digit first"},
		{&modelv1.ContainerSpec{Mounts: volume("data", "../a")}, "want a relative path in the volume"},
		{&modelv1.ContainerSpec{Sysctls: map[string]string{"net.core.somaxconn": "9"}}, "sysctl net.core.somaxconn"},
	} {
		err := errors.Join(validateRunnable(&modelv1.TaskTemplate{Container: tt.c}, service)...)
		if (err == nil) != (tt.want == "") || err != nil && !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%v: %v; want %q", tt.c, err, tt.want)
		}
	}
}

func TestNetworkSysctlNeedsNetworks(t *testing.T) {
	t.Parallel()
	tmpl := &modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{Sysctls: map[string]string{"net.core.somaxconn": "9"}}}
	if errs := validateRunnable(tmpl, &modelv1.ServiceSpec{}); len(errs) != 1 {
		t.Errorf("on the hosts' network: %v, want one error", errs)
	}
	tmpl.Networks = []*modelv1.NetworkMembership{{}}
	if errs := validateRunnable(tmpl, &modelv1.ServiceSpec{}); len(errs) != 0 {
		t.Errorf("in a network: %v, want no error", errs)
	}
}
