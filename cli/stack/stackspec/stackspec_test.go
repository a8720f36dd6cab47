package stackspec_test

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/compose-spec/compose-go/v2/types"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/cli/stack/stackspec"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// translate translates a project as the stack shop. The variable TOKEN is set, and each file contains its
// path.
func translate(p *types.Project, ignore ...string) *stackspec.Stack {
	return stackspec.Translate(p, stackspec.Options{
		Stack: "shop", Ignore: ignore,
		LookupEnv: func(name string) (string, bool) { return "hunter2", name == "TOKEN" },
		ReadEnvFile: func(path string, required bool) ([]string, error) {
			if path == "missing" {
				return nil, errors.New("missing: no such file")
			}
			return []string{"A=file", "B=" + path}, nil
		},
		ReadData: func(path string) ([]byte, error) { return []byte(path), nil },
	})
}

// web returns a project whose only service is web, as change leaves it.
func web(change func(*types.ServiceConfig)) *types.Project {
	s := types.ServiceConfig{Name: "web", ContainerSpec: types.ContainerSpec{Image: "nginx:1"}}
	change(&s)
	return &types.Project{Services: types.Services{"web": s}}
}

func stackLabels(more ...string) map[string]string {
	labels := map[string]string{"com.docker.stack.namespace": "shop"}
	for i := 0; i < len(more); i += 2 {
		labels[more[i]] = more[i+1]
	}
	return labels
}

func TestAServiceHasDockersNamesAndLabels(t *testing.T) {
	t.Parallel()
	value := "1"
	p := web(func(s *types.ServiceConfig) {
		s.Labels, s.Deploy = types.Labels{"a": "b"}, &types.DeployConfig{Labels: types.Labels{"c": "d", "com.docker.stack.namespace": "other"}, Replicas: new(3)}
		s.Command, s.Entrypoint = types.ShellCommand{"run"}, types.ShellCommand{"/init"}
		s.EnvFiles = []types.EnvFile{{Path: "web.env"}}
		s.Environment = types.MappingWithEquals{"A": &value, "TOKEN": nil}
		s.Networks = map[string]*types.ServiceNetworkConfig{"front": {Aliases: []string{"web", "www"}}, "out": nil}
		s.Volumes = []types.ServiceVolumeConfig{{Type: "volume", Source: "data", Target: "/data"}}
		s.Secrets = []types.ServiceSecretConfig{{Source: "key"}}
		s.Configs = []types.ServiceConfigObjConfig{{Source: "page", Target: "/index.html"}}
		s.Ports = []types.ServicePortConfig{{Target: 80, Published: "8080", Protocol: "tcp", Mode: "ingress"}, {Target: 53, Published: "53", Protocol: "udp", Mode: "host"}}
	})
	p.Networks = types.Networks{"front": {}, "out": {External: true, Name: "public"}, "unused": {}}
	p.Volumes = types.Volumes{"data": {DriverOpts: types.Options{"pin": "true"}}}
	p.Secrets, p.Configs = types.Secrets{"key": {File: "/srv/key"}}, types.Configs{"page": {Content: "hello", Name: "page-2"}}
	got := translate(p)
	if len(got.Faults)+len(got.Warnings) > 0 {
		t.Fatalf("faults %v, warnings %v; want none", got.Faults, got.Warnings)
	}
	service := got.Services[0]
	wantSpec := &modelv1.ServiceSpec{
		Name: "shop_web", Labels: stackLabels("c", "d", "com.docker.stack.image", "nginx:1"),
		Mode:  &modelv1.ServiceSpec_Replicated{Replicated: &modelv1.Replicated{Replicas: 3}},
		Ports: []*modelv1.PublishedPort{{Published: 8080, Target: 80, Protocol: modelv1.PortProtocol_PORT_PROTOCOL_TCP}},
	}
	wantTemplate := &modelv1.TaskTemplate{
		Container: &modelv1.ContainerSpec{
			Image: "nginx:1", Command: []string{"/init"}, Args: []string{"run"}, Env: []string{"A=1", "B=web.env", "TOKEN=hunter2"}, Labels: stackLabels("a", "b"),
			Mounts: []*modelv1.Mount{{Type: modelv1.MountType_MOUNT_TYPE_VOLUME, Source: "shop_data", Target: "/data", VolumeLabels: stackLabels(), VolumeOptions: map[string]string{"pin": "true"}}},
		},
		HostPorts: []*modelv1.PublishedPort{{Published: 53, Target: 53, Protocol: modelv1.PortProtocol_PORT_PROTOCOL_UDP}},
		Secrets:   []*modelv1.FileReference{{Name: "shop_key", Target: "/run/secrets/key", Mode: new(uint32(0o444))}},
		Configs:   []*modelv1.FileReference{{Name: "page-2", Target: "/index.html", Mode: new(uint32(0o444))}},
	}
	if !proto.Equal(service.Spec, wantSpec) || !proto.Equal(service.Template, wantTemplate) {
		t.Errorf("the service is\n%v\n%v\nwant\n%v\n%v", service.Spec, service.Template, wantSpec, wantTemplate)
	}
	wantNetworks := []*controlv1.NetworkRef{{Ref: "public", Aliases: []string{"web"}}, {Ref: "shop_front", Aliases: []string{"www", "web"}}}
	for i, want := range wantNetworks {
		if len(service.Networks) != 2 || !proto.Equal(service.Networks[i], want) {
			t.Errorf("the networks of the service are %v, want %v", service.Networks, wantNetworks)
		}
	}
	if n := got.Networks; len(n) != 2 || !proto.Equal(n[0].Spec, &modelv1.NetworkSpec{Name: "shop_front", Labels: stackLabels()}) || !n[1].External {
		t.Errorf("the networks are %v, want shop_front and the external public", n)
	}
	if f := got.Files; len(f) != 2 || string(f[0].Data) != "/srv/key" || f[1].Spec.GetName() != "page-2" || string(f[1].Data) != "hello" {
		t.Errorf("the secrets and configs are %v, want shop_key and page-2", f)
	}
}

func TestAVariableWithoutAValueIsRemovedFromTheContainers(t *testing.T) {
	t.Parallel()
	got := translate(web(func(s *types.ServiceConfig) {
		s.EnvFiles = []types.EnvFile{{Path: "web.env"}}
		s.Environment = types.MappingWithEquals{"A": nil, "EMPTY": new(""), "PATH": nil}
	}))
	if env := got.Services[0].Template.GetContainer().GetEnv(); !slices.Equal(env, []string{"A", "B=web.env", "EMPTY=", "PATH"}) {
		t.Errorf("the environment is %q, want A and PATH without values", env)
	}
	if len(got.Warnings) != 2 {
		t.Errorf("warnings %v, want one for A and one for PATH", got.Warnings)
	}
}

// TestSettingsThatDockerIgnoresHaveTheirEffect tests settings of docker compose that "docker stack deploy"
// ignores or refuses.
func TestSettingsThatDockerIgnoresHaveTheirEffect(t *testing.T) {
	t.Parallel()
	got := translate(web(func(s *types.ServiceConfig) {
		s.NetworkMode, s.Restart, s.Scale = "host", "no", new(2)
		s.Tmpfs, s.ShmSize = types.StringList{"/run:noexec,nosuid,size=64m,mode=1770"}, 1<<20
		s.MemLimit, s.MemSwapLimit, s.CPUS, s.PidsLimit, s.GroupAdd = 256<<20, 512<<20, 0.5, 100, []string{"audio"}
	}))
	if len(got.Faults)+len(got.Warnings) > 0 {
		t.Fatalf("faults %v, warnings %v; want none", got.Faults, got.Warnings)
	}
	spec, tpl := got.Services[0].Spec, got.Services[0].Template
	tmpfs := modelv1.MountType_MOUNT_TYPE_TMPFS
	want := &modelv1.TaskTemplate{
		Container: &modelv1.ContainerSpec{Image: "nginx:1", Labels: stackLabels(), Groups: []string{"audio"}, Mounts: []*modelv1.Mount{
			{Type: tmpfs, Target: "/run", TmpfsSize: 64 << 20, TmpfsMode: 0o1770}, {Type: tmpfs, Target: "/dev/shm", TmpfsSize: 1 << 20}}},
		Limits: &modelv1.Limits{NanoCpus: 5e8, MemoryBytes: 256 << 20, SwapBytes: 256 << 20, Pids: 100},
	}
	if !proto.Equal(tpl, want) {
		t.Errorf("the template is\n%v\nwant\n%v", tpl, want)
	}
	if spec.GetRestart().GetCondition() != modelv1.RestartCondition_RESTART_CONDITION_NONE || spec.GetReplicated().GetReplicas() != 2 {
		t.Errorf("the service is %v, want 2 replicas without restarts", spec)
	}
	if refs := got.Services[0].Networks; len(refs) != 1 || refs[0].GetRef() != "host" || len(got.Networks) != 0 {
		t.Errorf("the networks are %v and %v, want only that of the hosts", refs, got.Networks)
	}
}

func TestDevicesAndLogOptions(t *testing.T) {
	t.Parallel()
	resource := func(kind string, value int64) types.GenericResource {
		return types.GenericResource{DiscreteResourceSpec: &types.DiscreteGenericResource{Kind: kind, Value: value}}
	}
	got := translate(web(func(s *types.ServiceConfig) {
		s.Devices = []types.DeviceMapping{ // as compose-go reads the short form
			{Source: "/dev/fuse", Target: "/dev/fuse", Permissions: "rwm"}, {Source: "/dev/kvm", Target: "wr", Permissions: "rwm"},
			{Source: "/dev/ttyUSB0", Target: "/dev/modem", Permissions: "mr"}, {Source: "nvidia.com/gpu=all", Target: "nvidia.com/gpu=all", Permissions: "rwm"},
		}
		s.Deploy = &types.DeployConfig{Resources: types.Resources{Reservations: &types.Resource{
			GenericResources: []types.GenericResource{resource("gpu", 1), resource("ssd", 1), resource("gpu", 2)}}}}
		s.Logging = &types.LoggingConfig{Driver: "journald", Options: types.Options{"tag": "{{.Name}}", "labels": "tier, owner"}}
	}))
	if len(got.Faults)+len(got.Warnings) > 0 {
		t.Fatalf("faults %v, warnings %v; want none", got.Faults, got.Warnings)
	}
	want := &modelv1.TaskTemplate{
		Container: &modelv1.ContainerSpec{Image: "nginx:1", Labels: stackLabels(), Devices: []*modelv1.Device{
			{Source: "/dev/fuse"}, {Source: "/dev/kvm", Permissions: "rw"}, {Source: "/dev/ttyUSB0", Target: "/dev/modem", Permissions: "rm"}, {Source: "nvidia.com/gpu=all"}}},
		Reservations: &modelv1.Resources{Generic: map[string]int64{"gpu": 2, "ssd": 1}},
		LogDriver:    &modelv1.LogDriver{Name: "journald", Tag: "{{.Name}}", Labels: []string{"tier", "owner"}},
	}
	if tpl := got.Services[0].Template; !proto.Equal(tpl, want) {
		t.Errorf("the template is\n%v\nwant\n%v", tpl, want)
	}
}

func TestPolicies(t *testing.T) {
	t.Parallel()
	spec := translate(web(func(s *types.ServiceConfig) {
		s.Deploy = &types.DeployConfig{
			Mode: "global", EndpointMode: "dnsrr", UpdateConfig: &types.UpdateConfig{Order: "start-first", MaxFailureRatio: 0.1},
			RestartPolicy: &types.RestartPolicy{Condition: "on-failure", MaxAttempts: new(uint64(2))},
		}
	})).Services[0].Spec
	want := &modelv1.ServiceSpec{
		Name: "shop_web", Labels: stackLabels("com.docker.stack.image", "nginx:1"), Mode: &modelv1.ServiceSpec_Global{Global: &modelv1.Global{}},
		EndpointMode: modelv1.EndpointMode_ENDPOINT_MODE_DNSRR,
		Update:       &modelv1.UpdateConfig{Parallelism: 1, MaxFailureRatio: 0.1, Order: modelv1.UpdateOrder_UPDATE_ORDER_START_FIRST},
		Restart:      &modelv1.RestartPolicy{Condition: modelv1.RestartCondition_RESTART_CONDITION_ON_FAILURE, Delay: int64(5 * time.Second), MaxAttempts: 2},
	}
	if !proto.Equal(spec, want) {
		t.Errorf("the spec is\n%v\nwant\n%v", spec, want)
	}
}

func TestARollbackThatFailsPauses(t *testing.T) {
	t.Parallel()
	got := translate(web(func(s *types.ServiceConfig) {
		policy := &types.UpdateConfig{FailureAction: "rollback"}
		s.Deploy = &types.DeployConfig{UpdateConfig: policy, RollbackConfig: policy}
	}))
	spec := got.Services[0].Spec
	if spec.GetUpdate().GetFailureAction() != modelv1.FailureAction_FAILURE_ACTION_ROLLBACK || spec.GetRollback().GetFailureAction() != modelv1.FailureAction_FAILURE_ACTION_PAUSE {
		t.Errorf("the service is %v, want an update that rolls back, and a rollback that pauses", spec)
	}
	if w := got.Warnings; len(w) != 1 || w[0].Path.String() != "services.web.deploy.rollback_config.failure_action" {
		t.Errorf("warnings %v, want one about the failure action of the rollback", w)
	}
}

func TestAFaultNamesItsSetting(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		change func(*types.ServiceConfig)
		want   string // path: text
	}{
		"no image":         {func(s *types.ServiceConfig) { s.Image = "" }, "services.web: the service has no image"},
		"unknown mode":     {func(s *types.ServiceConfig) { s.Deploy = &types.DeployConfig{Mode: "all"} }, `services.web.deploy.mode: "all": want replicated`},
		"global replicas":  {func(s *types.ServiceConfig) { s.Deploy = &types.DeployConfig{Mode: "global", Replicas: new(2)} }, "services.web.deploy.replicas: a service in mode global"},
		"only a profile":   {func(s *types.ServiceConfig) { s.Profiles = []string{"debug"} }, "services: the stack has no service"},
		"compose-only key": {func(s *types.ServiceConfig) { s.Runtime = "runsc" }, "services.web.runtime: not supported"},
		"network":          {func(s *types.ServiceConfig) { s.Networks = map[string]*types.ServiceNetworkConfig{"x": nil} }, "services.web.networks.x: network x is not declared"},
		"network mode":     {func(s *types.ServiceConfig) { s.NetworkMode = "none" }, `services.web.network_mode: "none"`},
		"volume": {func(s *types.ServiceConfig) {
			s.Volumes = []types.ServiceVolumeConfig{{Type: "volume", Source: "x", Target: "/x"}}
		}, "services.web.volumes.0: volume x is not declared"},
		"secret":            {func(s *types.ServiceConfig) { s.Secrets = []types.ServiceSecretConfig{{Source: "x"}} }, "services.web.secrets.x: x is not declared under secrets"},
		"address of a port": {func(s *types.ServiceConfig) { s.Ports = []types.ServicePortConfig{{Target: 80, HostIP: "192.0.2.1"}} }, "services.web.ports.0: the address 192.0.2.1"},
		"repeated port": {func(s *types.ServiceConfig) {
			s.Ports = []types.ServicePortConfig{{Target: 80, Published: "80"}, {Target: 80, Published: "80", Protocol: "udp"}, {Target: 81, Published: "80", Protocol: "tcp"}, {Target: 82}, {Target: 83}}
		}, "services.web.ports.2: port 80/tcp is already published by this service"},
		"published range":   {func(s *types.ServiceConfig) { s.Ports = []types.ServicePortConfig{{Target: 80, Published: "80-90"}} }, `services.web.ports.0: published port "80-90"`},
		"log driver":        {func(s *types.ServiceConfig) { s.Logging = &types.LoggingConfig{Driver: "syslog"} }, `services.web.logging.driver: "syslog"`},
		"log option":        {func(s *types.ServiceConfig) { s.Logging = &types.LoggingConfig{Options: types.Options{"env": "x"}} }, "services.web.logging.options.env: not supported"},
		"environment file":  {func(s *types.ServiceConfig) { s.EnvFiles = []types.EnvFile{{Path: "missing"}} }, "services.web.env_file.0: missing: no such file"},
		"restart":           {func(s *types.ServiceConfig) { s.Restart = "on-failure:x" }, "services.web.restart: "},
		"swap below memory": {func(s *types.ServiceConfig) { s.MemLimit, s.MemSwapLimit = 2, 1 }, "services.web.memswap_limit: "},
		"option of a tmpfs": {func(s *types.ServiceConfig) { s.Tmpfs = types.StringList{"/run:uid=5"} }, "services.web.tmpfs.0: the option uid=5"},
		"address of a host": {func(s *types.ServiceConfig) { s.ExtraHosts = types.HostsList{"db": {"example.com"}} }, `services.web.extra_hosts.db: "example.com"`},
		"generic resource": {func(s *types.ServiceConfig) {
			s.Deploy = &types.DeployConfig{Resources: types.Resources{Reservations: &types.Resource{GenericResources: []types.GenericResource{{}}}}}
		}, "services.web.deploy.resources.reservations.generic_resources.0: want discrete_resource_spec"},
		"device reservation": {func(s *types.ServiceConfig) {
			s.Deploy = &types.DeployConfig{Resources: types.Resources{Reservations: &types.Resource{Devices: []types.DeviceRequest{{}}}}}
		}, "services.web.deploy.resources.reservations.devices: services name their GPUs under devices"},
		"GPUs":   {func(s *types.ServiceConfig) { s.Gpus = []types.DeviceRequest{{}} }, "services.web.gpus: services name their GPUs under devices"},
		"device": {func(s *types.ServiceConfig) { s.Devices = []types.DeviceMapping{{Source: "ttyUSB0"}} }, `services.web.devices.0: device "ttyUSB0": want the path`},
	} {
		faults := translate(web(tt.change)).Faults
		if len(faults) != 1 || !strings.HasPrefix(faults[0].Path.String()+": "+faults[0].Text, tt.want) {
			t.Errorf("%s: faults %v, want one: %s", name, faults, tt.want)
		}
	}
}

func TestAnIgnoredSettingIsOnlyAWarning(t *testing.T) {
	t.Parallel()
	change := func(s *types.ServiceConfig) { s.Runtime, s.Privileged, s.StdinOpen = "runsc", true, true }
	got := translate(web(change), "web.runtime", "open")
	if len(got.Faults) != 1 || got.Faults[0].Path.String() != "services.web.stdin_open" || !got.Faults[0].Ignorable {
		t.Errorf("faults %v, want one about stdin_open that can be ignored", got.Faults)
	}
	if len(got.Warnings) != 2 {
		t.Errorf("warnings %v, want one about privileged, as from Docker, and one about runtime", got.Warnings)
	}
}

func TestAnIgnoredVolumeDriverLeavesOutItsOptions(t *testing.T) {
	t.Parallel()
	p := web(func(s *types.ServiceConfig) {
		s.Volumes = []types.ServiceVolumeConfig{{Type: "volume", Source: "data", Target: "/data"}}
	})
	p.Volumes = types.Volumes{"data": {Driver: "rexray", DriverOpts: types.Options{"size": "1"}}}
	got := translate(p, "volumes.data.driver")
	if len(got.Faults) != 0 || len(got.Warnings) != 2 || got.Warnings[1].Path.String() != "volumes.data.driver_opts" {
		t.Errorf("faults %v, warnings %v; want warnings about the driver and its options", got.Faults, got.Warnings)
	}
	if m := got.Services[0].Template.GetContainer().GetMounts()[0]; m.GetVolumeDriver() != "" || len(m.GetVolumeOptions()) > 0 {
		t.Errorf("the mount is %v, want the default driver without options", m)
	}
}

func TestFaultsOfStackObjects(t *testing.T) {
	t.Parallel()
	p := web(func(*types.ServiceConfig) {})
	p.Networks = types.Networks{"a": {Driver: "macvlan", EnableIPv4: new(false)}, "b": {Ipam: types.IPAMConfig{Config: []*types.IPAMPool{{Subnet: "10.1.0.0/24", Gateway: "10.1.0.1"}}}}}
	p.Volumes = types.Volumes{"c": {Driver: "rexray"}}
	p.Secrets = types.Secrets{"d": {Environment: "UNSET"}, "e": {}}
	var got []string
	for _, f := range translate(p).Faults {
		got = append(got, f.Path.String())
	}
	const want = "networks.a.driver networks.a.enable_ipv4 networks.b.ipam.config.0.gateway volumes.c.driver secrets.d.environment secrets.e"
	if strings.Join(got, " ") != want {
		t.Errorf("faults at %v, want %s", got, want)
	}
}

func TestANetworkWithIPv6HasOnlyIPv4Subnets(t *testing.T) {
	t.Parallel()
	p := web(func(s *types.ServiceConfig) { s.Networks = map[string]*types.ServiceNetworkConfig{"dual": nil} })
	p.Networks = types.Networks{"dual": {EnableIPv6: new(true), Ipam: types.IPAMConfig{Config: []*types.IPAMPool{{Subnet: "fd00::/64"}, {Subnet: "10.1.0.0/24"}}}}}
	const want = `networks.dual.ipam.config.0.subnet: "fd00::/64": want IPv4 addresses; with enable_ipv6, the IPv6 ones follow from them`
	if f := translate(p).Faults; len(f) != 1 || f[0].Path.String()+": "+f[0].Text != want {
		t.Errorf("faults %v, want one: %s", f, want)
	}
	got := translate(p, "ipam")
	if n := got.Networks[0].Spec; len(got.Faults) > 0 || len(got.Warnings) != 1 || !n.GetIpv6() || !slices.Equal(n.GetSubnets(), []string{"10.1.0.0/24"}) {
		t.Errorf("without the subnet: faults %v, warnings %v, network %v; want one with IPv6 and the other subnet", got.Faults, got.Warnings, n)
	}
}

func TestTheNetworkBridgeIsTheIsolatedNetwork(t *testing.T) {
	t.Parallel()
	p := web(func(s *types.ServiceConfig) { s.Networks = map[string]*types.ServiceNetworkConfig{"outside": nil} })
	p.Networks = types.Networks{"outside": {External: true, Name: "bridge"}}
	got := translate(p)
	want := &controlv1.NetworkRef{Ref: "isolated"} // without an alias, as the docker command sends it
	if len(got.Faults) > 0 || !proto.Equal(got.Services[0].Networks[0], want) || got.Networks[0].Spec.GetName() != "isolated" {
		t.Errorf("faults %v, networks %v and %v; want isolated without an alias", got.Faults, got.Services[0].Networks, got.Networks)
	}
}

func TestTheRestartOfADependencyHasNoEffect(t *testing.T) {
	t.Parallel()
	w := translate(web(func(s *types.ServiceConfig) {
		s.DependsOn = types.DependsOnConfig{"cache": {Condition: types.ServiceConditionHealthy}, "db": {Restart: true}}
	})).Warnings
	if len(w) != 1 || w[0].Path.String() != "services.web.depends_on.db.restart" || w[0].Text != "no effect: a service is updated only if its own settings change" {
		t.Errorf("warnings %v, want one about the restart with db", w)
	}
}

func TestTheMTUOfANetworkIsLeftOutAndOtherUnknownOptionsCanBe(t *testing.T) {
	t.Parallel()
	p := web(func(*types.ServiceConfig) {})
	p.Networks = types.Networks{"default": {DriverOpts: types.Options{"com.docker.network.driver.mtu": "1400", "vxlanid": "7", "encrypted": ""}}}
	if got := translate(p); len(got.Warnings) != 1 || len(got.Faults) != 1 || !got.Faults[0].Ignorable {
		t.Errorf("faults %v, warnings %v; want a warning for the MTU, and one fault that can be ignored", got.Faults, got.Warnings)
	}
	if got := translate(p, "networks.default.driver_opts"); len(got.Faults) > 0 || len(got.Networks[0].Spec.GetOptions()) != 1 {
		t.Errorf("faults %v, network %v; want only the option encrypted", got.Faults, got.Networks[0].Spec)
	}
}
