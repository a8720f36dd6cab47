package servicespec

import (
	"math"
	"strings"
	"testing"

	"github.com/containerd/errdefs"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// check returns the faults of the service web after an edit.
func check(edit func(*modelv1.ServiceSpec, *modelv1.TaskTemplate)) error {
	spec, tpl := &modelv1.ServiceSpec{Name: "web"}, &modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{Image: "alpine"}}
	edit(spec, tpl)
	_, _, err := Complete(spec, tpl)
	return err
}

func TestAHostnameMayHaveAnUnderscore(t *testing.T) {
	t.Parallel()
	if err := check(func(_ *modelv1.ServiceSpec, tpl *modelv1.TaskTemplate) { tpl.Container.Hostname = "my_app" }); err != nil {
		t.Error(err)
	}
}

func TestOneErrorReportsAllFaultsOfAService(t *testing.T) {
	t.Parallel()
	bind := func(source, target string) *modelv1.Mount {
		return &modelv1.Mount{Type: modelv1.MountType_MOUNT_TYPE_BIND, Source: source, Target: target}
	}
	for _, tt := range []struct {
		name string
		edit func(*modelv1.ServiceSpec, *modelv1.TaskTemplate)
		want string
	}{
		{"name", func(s *modelv1.ServiceSpec, _ *modelv1.TaskTemplate) { s.Name = "no good" }, `name "no good": want 1 to 63`},
		{"long name", func(s *modelv1.ServiceSpec, _ *modelv1.TaskTemplate) { s.Name = strings.Repeat("a", 64) }, "want 1 to 63"},
		{"no image", func(_ *modelv1.ServiceSpec, t *modelv1.TaskTemplate) { t.Container = nil }, "image: missing"},
		{"image", func(_ *modelv1.ServiceSpec, t *modelv1.TaskTemplate) { t.Container.Image = "Alpine" }, `image "Alpine": invalid reference format`},
		{"replicas", func(s *modelv1.ServiceSpec, _ *modelv1.TaskTemplate) {
			s.Mode = &modelv1.ServiceSpec_Replicated{Replicated: &modelv1.Replicated{Replicas: 1e6}}
		}, "replicas 1000000: at most 100000"},
		{"constraint", func(_ *modelv1.ServiceSpec, t *modelv1.TaskTemplate) {
			t.Placement = &modelv1.Placement{Constraints: []string{"node.role"}}
		}, `service web: constraint "node.role": want "key==value"`},
		{"spread", func(_ *modelv1.ServiceSpec, t *modelv1.TaskTemplate) {
			t.Placement = &modelv1.Placement{Spread: []string{"moon"}}
		}, `service web: placement preference "moon": `},
		{"global with a maximum", func(s *modelv1.ServiceSpec, t *modelv1.TaskTemplate) {
			s.Mode = &modelv1.ServiceSpec_Global{Global: &modelv1.Global{}}
			t.Placement = &modelv1.Placement{MaxReplicasPerNode: 1}
		}, "max replicas per node: a global service"},
		{"restart delay", func(s *modelv1.ServiceSpec, _ *modelv1.TaskTemplate) {
			s.Restart = &modelv1.RestartPolicy{Delay: -1}
		}, "restart delay -1ns"},
		{"ratio", func(s *modelv1.ServiceSpec, _ *modelv1.TaskTemplate) {
			s.Update = &modelv1.UpdateConfig{MaxFailureRatio: 2}
		}, "update max failure ratio 2: want 0 to 1"},
		{"rollback of a rollback", func(s *modelv1.ServiceSpec, _ *modelv1.TaskTemplate) {
			s.Rollback = &modelv1.UpdateConfig{FailureAction: modelv1.FailureAction_FAILURE_ACTION_ROLLBACK}
		}, "a rollback cannot be rolled back"},
		{"grace", func(_ *modelv1.ServiceSpec, t *modelv1.TaskTemplate) { t.Container.StopGracePeriod = -5 }, "stop grace period"},
		{"signal", func(_ *modelv1.ServiceSpec, t *modelv1.TaskTemplate) { t.Container.StopSignal = "SIGNOPE" }, "stop signal"},
		{"directory", func(_ *modelv1.ServiceSpec, t *modelv1.TaskTemplate) { t.Container.Dir = "a/b" }, "want an absolute path"},
		{"hostname", func(_ *modelv1.ServiceSpec, t *modelv1.TaskTemplate) { t.Container.Hostname = "a b" }, `hostname "a b"`},
		{"long hostname", func(_ *modelv1.ServiceSpec, t *modelv1.TaskTemplate) {
			t.Container.Hostname = strings.Repeat("a", 65)
		}, "has 65 characters, Linux allows 64"},
		{"hostname from a long name", func(s *modelv1.ServiceSpec, t *modelv1.TaskTemplate) {
			s.Name, t.Container.Hostname = strings.Repeat("a", 63), "{{.Service.Name}}-{{.Task.Slot}}"
		}, "has 65 characters, Linux allows 64"},
		{"environment", func(_ *modelv1.ServiceSpec, t *modelv1.TaskTemplate) { t.Container.Env = []string{"=x"} }, "environment"},
		{"a hidden value", func(_ *modelv1.ServiceSpec, t *modelv1.TaskTemplate) { t.Container.Env = []string{"A=(hidden)"} }, "what a viewer sees"},
		{"oom", func(_ *modelv1.ServiceSpec, t *modelv1.TaskTemplate) { t.Container.OomScoreAdj = 1001 }, "oom score 1001"},
		{"capability", func(_ *modelv1.ServiceSpec, t *modelv1.TaskTemplate) { t.Container.CapAdd = []string{"NET ADMIN"} }, "capability to add"},
		{"no such capability", func(_ *modelv1.ServiceSpec, t *modelv1.TaskTemplate) { t.Container.CapDrop = []string{"BOGUS"} }, `capability to drop "BOGUS"`},
		{"device", func(_ *modelv1.ServiceSpec, t *modelv1.TaskTemplate) {
			t.Container.Devices = []*modelv1.Device{{Source: "fuse"}}
		}, `device "fuse": want the path of a device`},
		{"generic resource", func(_ *modelv1.ServiceSpec, t *modelv1.TaskTemplate) {
			t.Reservations = &modelv1.Resources{Generic: map[string]int64{"a b": 1, "gpu": 0}}
		}, `generic resource "a b"=1: want a name and a number above 0; generic resource "gpu"=0`},
		{"negative generic resource", func(_ *modelv1.ServiceSpec, t *modelv1.TaskTemplate) {
			t.Reservations = &modelv1.Resources{Generic: map[string]int64{"gpu": -1}}
		}, `generic resource "gpu"=-1: want a name and a number above 0`},
		{"swap without a memory limit", func(_ *modelv1.ServiceSpec, t *modelv1.TaskTemplate) { t.Limits = &modelv1.Limits{SwapBytes: 1} }, "it needs a limit of memory"},
		{"negative swap", func(_ *modelv1.ServiceSpec, t *modelv1.TaskTemplate) {
			t.Limits = &modelv1.Limits{MemoryBytes: minMemory, SwapBytes: -2}
		}, "limit of swap space -2 bytes"},
		{"swap beyond all numbers", func(_ *modelv1.ServiceSpec, t *modelv1.TaskTemplate) {
			t.Limits = &modelv1.Limits{MemoryBytes: minMemory, SwapBytes: math.MaxInt64 - 1}
		}, "bytes: too large"},
		{"placeholder", func(_ *modelv1.ServiceSpec, t *modelv1.TaskTemplate) { t.Container.Hostname = "{{.Bogus}}" }, `hostname "{{.Bogus}}"`},
		{"placeholder in a password", func(_ *modelv1.ServiceSpec, t *modelv1.TaskTemplate) {
			t.Container.Env = []string{"DB_PASSWORD=hunter2{{x", "DB_PASSWORD={{hunter2}}"}
		}, "env DB_PASSWORD: invalid template"},
		{"ulimit", func(_ *modelv1.ServiceSpec, t *modelv1.TaskTemplate) {
			t.Container.Ulimits = []*modelv1.Ulimit{{Name: "files"}}
		}, `ulimit "files": want one of`},
		{"soft ulimit above the hard one", func(_ *modelv1.ServiceSpec, t *modelv1.TaskTemplate) {
			t.Container.Ulimits = []*modelv1.Ulimit{{Name: "nofile", Soft: 2, Hard: 1}}
		}, "ulimit nofile 2:1"},
		{"memory", func(_ *modelv1.ServiceSpec, t *modelv1.TaskTemplate) {
			t.Limits = &modelv1.Limits{MemoryBytes: 1024}
		}, "limit of memory 1024 bytes: at least 4 MiB"},
		{"reservation above the limit", func(_ *modelv1.ServiceSpec, t *modelv1.TaskTemplate) {
			t.Limits, t.Reservations = &modelv1.Limits{NanoCpus: 1e9}, &modelv1.Resources{NanoCpus: 2e9}
		}, "reserved cpu is more than its limit"},
		{"bind source", func(_ *modelv1.ServiceSpec, t *modelv1.TaskTemplate) {
			t.Container.Mounts = []*modelv1.Mount{bind("data", "/data")}
		}, "bind source"},
		{"mount twice", func(_ *modelv1.ServiceSpec, t *modelv1.TaskTemplate) {
			t.Container.Mounts = []*modelv1.Mount{bind("/a", "/x"), bind("/b", "/x/")}
		}, "it is mounted twice"},
		{"mount over the root", func(_ *modelv1.ServiceSpec, t *modelv1.TaskTemplate) {
			t.Container.Mounts = []*modelv1.Mount{bind("/a", "/")}
		}, "that is not /"},
		{"mount without a type", func(_ *modelv1.ServiceSpec, t *modelv1.TaskTemplate) {
			t.Container.Mounts = []*modelv1.Mount{{Target: "/x"}}
		}, "want bind, cluster, tmpfs or volume"},
		{"tmpfs source", func(_ *modelv1.ServiceSpec, t *modelv1.TaskTemplate) {
			t.Container.Mounts = []*modelv1.Mount{{Type: modelv1.MountType_MOUNT_TYPE_TMPFS, Source: "a", Target: "/x"}}
		}, "a tmpfs has no source"},
		{"volume path", func(_ *modelv1.ServiceSpec, t *modelv1.TaskTemplate) {
			t.Container.Mounts = []*modelv1.Mount{{Type: modelv1.MountType_MOUNT_TYPE_VOLUME, Source: "/a", Target: "/x"}}
		}, "a path needs type=bind"},
		{"size", func(_ *modelv1.ServiceSpec, t *modelv1.TaskTemplate) {
			t.Container.Args = []string{strings.Repeat("x", maxTemplateBytes)}
		}, "the template takes"},
		{"label", func(s *modelv1.ServiceSpec, _ *modelv1.TaskTemplate) { s.Labels = map[string]string{"": ""} }, "label: a key is empty"},
	} {
		err := check(tt.edit)
		if !errdefs.IsInvalidArgument(err) || !strings.Contains(err.Error(), tt.want) || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%s: got error %v, want %q", tt.name, err, tt.want)
		}
	}
}

func TestLogDriversAreValidated(t *testing.T) {
	t.Parallel()
	for want, d := range map[string]*modelv1.LogDriver{
		`log driver "syslog": want local, journald or none`: {Name: "syslog"},
		"log driver none: it has no options":                {Name: "none", Tag: "x"},
		"33 labels for the output: want at most 32":         {Name: "journald", Labels: make([]string, 33)},
		"unknown placeholder .Service.Image":                {Name: "journald", Tag: "{{.Service.Image}}"},
	} {
		if err := check(func(_ *modelv1.ServiceSpec, tpl *modelv1.TaskTemplate) { tpl.LogDriver = d }); !errdefs.IsInvalidArgument(err) || !strings.Contains(err.Error(), want) {
			t.Errorf("log driver %v: %v, want %q", d, err, want)
		}
	}
	valid := &modelv1.LogDriver{Name: "journald", Tag: "{{.Name}}", Labels: []string{"tier"}, MaxFiles: 2}
	if err := check(func(_ *modelv1.ServiceSpec, tpl *modelv1.TaskTemplate) { tpl.LogDriver = valid }); err != nil {
		t.Error(err)
	}
}
