package spec_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/urfave/cli/v2"
	"google.golang.org/protobuf/testing/protocmp"

	"github.com/skep-project/skep/cli/spec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func base() (*modelv1.ServiceSpec, *modelv1.TaskTemplate) {
	return &modelv1.ServiceSpec{Name: "web", Labels: map[string]string{"a": "1", "b": "2"},
			Mode: &modelv1.ServiceSpec_Replicated{Replicated: &modelv1.Replicated{Replicas: 2}}},
		&modelv1.TaskTemplate{
			Container: &modelv1.ContainerSpec{Image: "alpine", Env: []string{"A=1", "B=2"}, CapAdd: []string{"CAP_CHOWN"}, Hosts: []string{"192.0.2.1 db"},
				Dns:     &modelv1.DNSConfig{Nameservers: []string{"192.0.2.1", "192.0.2.2"}, Search: []string{"a.example"}, Options: []string{"rotate"}},
				Devices: []*modelv1.Device{{Source: "/dev/fuse"}},
				Mounts:  []*modelv1.Mount{{Type: modelv1.MountType_MOUNT_TYPE_BIND, Source: "/a", Target: "/x"}}},
			Limits: &modelv1.Limits{Swappiness: new(uint32)}, Reservations: &modelv1.Resources{Generic: map[string]int64{"gpu": 1}},
			Placement: &modelv1.Placement{Constraints: []string{"node.role == manager"}}}
}

func TestUpdateChangesOnlyGivenFields(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name string
		line flagList
		svc  func(*modelv1.ServiceSpec)
		tpl  func(*modelv1.TaskTemplate) // nil: the template stays unchanged
	}{
		{"replicas restart nothing", flagList{"replicas=5"},
			func(s *modelv1.ServiceSpec) { s.GetReplicated().Replicas = 5 }, nil},
		{"labels are removed and added", flagList{"label-rm=a", "label-add=c=3"},
			func(s *modelv1.ServiceSpec) { s.Labels = map[string]string{"b": "2", "c": "3"} }, nil},
		{"environment changes in place", flagList{"env-rm=B", "env-add=A=9", "env-add=C=3"}, nil,
			func(t *modelv1.TaskTemplate) { t.Container.Env = []string{"A=9", "C=3"} }},
		{"force counts up", flagList{"force"}, nil, func(t *modelv1.TaskTemplate) { t.Force = 1 }},
		{"containers are killed at once", flagList{"stop-grace-period=0s"}, nil, func(t *modelv1.TaskTemplate) { t.Container.StopGracePeriod = 1 }},
		{"image and arguments", flagList{"image=busybox", "args=sleep 10"}, nil,
			func(t *modelv1.TaskTemplate) {
				t.Container.Image, t.Container.Args = "busybox", []string{"sleep", "10"}
			}},
		{"a mount replaces another one", flagList{"mount-add=type=tmpfs,target=/x"}, nil,
			func(t *modelv1.TaskTemplate) {
				t.Container.Mounts = []*modelv1.Mount{{Type: modelv1.MountType_MOUNT_TYPE_TMPFS, Target: "/x"}}
			}},
		{"a mount is removed", flagList{"mount-rm=/x"}, nil, func(t *modelv1.TaskTemplate) { t.Container.Mounts = nil }},
		{"a constraint is removed despite different spaces", flagList{"constraint-rm=node.role==manager", "constraint-add=node.id!=x"}, nil,
			func(t *modelv1.TaskTemplate) { t.Placement.Constraints = []string{"node.id!=x"} }},
		{"a host is removed by its name", flagList{"host-rm=db"}, nil, func(t *modelv1.TaskTemplate) { t.Container.Hosts = nil }},
		{"a name leads to the host", flagList{"host-rm=db", "host-add=gw:host-gateway"}, nil, func(t *modelv1.TaskTemplate) { t.Container.Hosts = []string{"host-gateway gw"} }},
		{"a host gets another address", flagList{"host-rm=db:192.0.2.1", "host-rm=db:192.0.2.9", "host-add=db:[2001:db8::1]", "host-add=db=2001:db8::2"}, nil,
			func(t *modelv1.TaskTemplate) { t.Container.Hosts = []string{"2001:db8::1 db", "2001:db8::2 db"} }},
		{"name servers keep their order", flagList{"dns-rm=192.0.2.1", "dns-add=192.0.2.3", "dns-add=::ffff:192.0.2.2", "dns-search-add=b.example", "dns-option-rm=rotate"}, nil,
			func(t *modelv1.TaskTemplate) {
				t.Container.Dns = &modelv1.DNSConfig{Nameservers: []string{"192.0.2.2", "192.0.2.3"}, Search: []string{"a.example", "b.example"}}
			}},
		{"the last setting for name resolution is removed", flagList{"dns-rm=192.0.2.1", "dns-rm=192.0.2.2", "dns-search-rm=a.example", "dns-option-rm=rotate"}, nil,
			func(t *modelv1.TaskTemplate) { t.Container.Dns = nil }},
		{"a device is replaced", flagList{"device-add=/dev/fuse:r"}, nil,
			func(t *modelv1.TaskTemplate) {
				t.Container.Devices = []*modelv1.Device{{Source: "/dev/fuse", Permissions: "r"}}
			}},
		{"a device is removed", flagList{"device-rm=/dev/fuse:/dev/fuse:rwm"}, nil, func(t *modelv1.TaskTemplate) { t.Container.Devices = nil }},
		{"generic resources are removed and added", flagList{"generic-resource-rm=gpu", "generic-resource-add=fpga=1"}, nil,
			func(t *modelv1.TaskTemplate) { t.Reservations.Generic = map[string]int64{"fpga": 1} }},
		{"the swappiness of the host", flagList{"memory-swappiness=-1"}, nil, func(t *modelv1.TaskTemplate) { t.Limits.Swappiness = nil }},
		{"any swap", flagList{"limit-memory=64m", "memory-swap=-1"}, nil,
			func(t *modelv1.TaskTemplate) { t.Limits.MemoryBytes, t.Limits.SwapBytes = 64<<20, -1 }},
		{"equal values change nothing", flagList{"image=alpine", "env-add=A=1", "dns-add=192.0.2.1", "device-add=/dev/fuse:/dev/fuse:mrw", "generic-resource-add=gpu=1", "isolation=default"}, nil, nil},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			inSvc, inTpl := base()
			svc, tpl, err := spec.Update(tt.line, host, inSvc, inTpl)
			if err != nil {
				t.Fatal(err)
			}
			wantSvc, wantTpl := base()
			if diff := cmp.Diff(wantSvc, inSvc, protocmp.Transform()) + cmp.Diff(wantTpl, inTpl, protocmp.Transform()); diff != "" {
				t.Errorf("Update modified its arguments:\n%s", diff)
			}
			if tt.svc != nil {
				tt.svc(wantSvc)
			}
			if diff := cmp.Diff(wantSvc, svc, protocmp.Transform()); diff != "" {
				t.Errorf("service differs (-want +got):\n%s", diff)
			}
			if tt.tpl == nil {
				wantTpl = nil
			} else {
				tt.tpl(wantTpl)
			}
			if diff := cmp.Diff(wantTpl, tpl, protocmp.Transform(), protocmp.IgnoreEmptyMessages()); diff != "" {
				t.Errorf("template differs (-want +got):\n%s", diff)
			}
		})
	}
}

// TestUpdateChangesCapabilitiesAsDocker has the cases of Docker's command line.
func TestUpdateChangesCapabilitiesAsDocker(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		added, dropped string
		line           flagList
		add, drop      string
	}{
		{"A", "B", flagList{"force"}, "A", "B"},
		{"", "", flagList{"cap-add=x", "cap-drop=cap_y"}, "X", "Y"},
		{"", "", flagList{"cap-add=x", "cap-drop=x"}, "X", ""},
		{"X", "", flagList{"cap-drop=x"}, "", ""},
		{"", "", flagList{"cap-drop=x"}, "", "X"},
		{"", "X", flagList{"cap-add=x"}, "", ""},
		{"", "ALL", flagList{"cap-add=all"}, "", ""},
		{"", "CAP_ALL", flagList{"cap-add=all"}, "", ""},
		{"N", "ALL", flagList{"cap-drop=reset"}, "N", ""},
		{"A B", "C", flagList{"cap-add=RESET", "cap-add=x"}, "X", "C"},
		{"A", "B C", flagList{"cap-drop= Reset", "cap-drop=a"}, "", ""},
	} {
		names := func(text string) (out []string) {
			for _, name := range strings.Fields(text) {
				out = append(out, strings.Replace("CAP_"+name, "CAP_ALL", "ALL", 1))
			}
			return out
		}
		svc, tpl := base()
		tpl.Container.CapAdd, tpl.Container.CapDrop = names(tt.added), names(tt.dropped)
		_, got, err := spec.Update(append(tt.line, "image=other"), host, svc, tpl)
		if c := got.GetContainer(); err != nil || !slices.Equal(c.GetCapAdd(), names(tt.add)) || !slices.Equal(c.GetCapDrop(), names(tt.drop)) {
			t.Errorf("added %q, dropped %q, %v: now added %v, dropped %v, %v; want %q, %q", tt.added, tt.dropped, tt.line, c.GetCapAdd(), c.GetCapDrop(), err, tt.add, tt.drop)
		}
	}
}

func TestUpdateFlagsHaveNoDefaults(t *testing.T) {
	t.Parallel()
	for _, f := range spec.UpdateFlags() {
		if d, ok := f.(cli.DocGenerationFlag); ok && strings.Contains(d.GetUsage(), "default") {
			t.Errorf("%v: got usage %q, want no default, because an update keeps unset fields", f.Names(), d.GetUsage())
		}
	}
}

func TestUpdateChangesHealthCheckAsDocker(t *testing.T) {
	t.Parallel()
	shell := []string{"CMD-SHELL", "true"}
	for _, tt := range []struct {
		line      flagList
		was, want *modelv1.HealthCheck
	}{
		{flagList{"health-cmd=true"}, nil, &modelv1.HealthCheck{Test: shell}},
		{flagList{"health-retries=5"}, &modelv1.HealthCheck{Test: shell, Interval: 7}, &modelv1.HealthCheck{Test: shell, Interval: 7, Retries: 5}},
		{flagList{"health-cmd="}, &modelv1.HealthCheck{Test: shell, Interval: 7}, &modelv1.HealthCheck{Interval: 7}},
		{flagList{"no-healthcheck"}, &modelv1.HealthCheck{Test: shell, Interval: 7}, &modelv1.HealthCheck{Test: []string{"NONE"}}},
		{flagList{"no-healthcheck=false"}, &modelv1.HealthCheck{Test: shell}, &modelv1.HealthCheck{Test: shell}},
		{flagList{"health-interval=1s"}, &modelv1.HealthCheck{Test: []string{"NONE"}}, &modelv1.HealthCheck{Interval: int64(time.Second)}},
		{flagList{"replicas=3"}, &modelv1.HealthCheck{Test: shell}, &modelv1.HealthCheck{Test: shell}},
	} {
		svc, tpl := base()
		tpl.Container.Health = tt.was
		_, next, err := spec.Update(append(tt.line, "force"), host, svc, tpl)
		if err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff(tt.want, next.GetContainer().GetHealth(), protocmp.Transform()); diff != "" {
			t.Errorf("%v changes %v (-want +got):\n%s", tt.line, tt.was, diff)
		}
	}
	svc, tpl := base()
	if _, _, err := spec.Update(flagList{"no-healthcheck", "health-retries=1"}, host, svc, tpl); err == nil || !strings.Contains(err.Error(), "--no-healthcheck: cannot be used with") {
		t.Errorf("--no-healthcheck with --health-retries: %v, want a conflict", err)
	}
}
