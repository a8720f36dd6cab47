package dockerapi

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/types/swarm"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/testing/protocmp"
	"pgregory.net/rapid"

	"github.com/skep-project/skep/internal/servicespec"
	"github.com/skep-project/skep/internal/taskstate"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// plainService is the request of "docker service create --name web nginx", and stackService that of a service in
// a stack file.
const (
	plainService = `{"Name":"web","Labels":{},"TaskTemplate":{"ContainerSpec":{"Image":"nginx:latest","Init":false,"DNSConfig":{}},
		"Resources":{"Limits":{},"Reservations":{}},"Placement":{"Platforms":[{"Architecture":"amd64","OS":"linux"}]},"ForceUpdate":0},
		"Mode":{"Replicated":{}},"EndpointSpec":{"Mode":"vip"}}`
	stackService = `{"Name":"shop_web","Labels":{"com.docker.stack.namespace":"shop"},"TaskTemplate":{"ContainerSpec":{
		"Image":"docker.io/library/nginx:1","Env":["A=b"],"Args":["-g","daemon off;"],"Hostname":"web",
		"Privileges":{"CredentialSpec":null,"SELinuxContext":null,"NoNewPrivileges":true},
		"Mounts":[{"Type":"volume","Source":"shop_data","Target":"/data","VolumeOptions":{"Labels":{"a":"b"}}},
			{"Type":"tmpfs","Target":"/tmp","TmpfsOptions":{"SizeBytes":1048576}},{"Type":"bind","Source":"/etc","Target":"/host","ReadOnly":true}],
		"Healthcheck":{"Test":["CMD","true"],"Interval":1000000000,"Retries":3},
		"Secrets":[{"File":{"Name":"key","UID":"0","GID":"0","Mode":292},"SecretID":"0000000000000000000000001","SecretName":"shop_key"}],
		"Configs":[{"File":{"Name":"/etc/app.conf","UID":"33","GID":"33","Mode":288},"ConfigID":"0000000000000000000000002","ConfigName":"shop_conf"}],
		"Ulimits":[{"Name":"nofile","Soft":1024,"Hard":2048}],"StopGracePeriod":30000000000},
		"Resources":{"Limits":{"NanoCPUs":500000000,"MemoryBytes":67108864},"Reservations":{"MemoryBytes":33554432,
			"GenericResources":[{"DiscreteResourceSpec":{"Kind":"ssd","Value":1}},{"DiscreteResourceSpec":{"Kind":"gpu","Value":2}}]}},
		"RestartPolicy":{"Condition":"on-failure","Delay":1000000000,"MaxAttempts":3},
		"Placement":{"Constraints":["node.role==worker"],"Preferences":[{"Spread":{"SpreadDescriptor":"node.labels.zone"}}],"MaxReplicas":2},
		"Networks":[{"Target":"shop_default","Aliases":["web"]}],"LogDriver":{"Name":"json-file","Options":{"max-size":"10m","max-file":"3","tag":"{{.Name}}","labels":"tier,com.docker.swarm.service.name"}}},
		"Mode":{"Replicated":{"Replicas":2}},
		"UpdateConfig":{"Parallelism":2,"Delay":5000000000,"FailureAction":"rollback","MaxFailureRatio":0.1,"Order":"start-first"},
		"EndpointSpec":{"Ports":[{"Protocol":"tcp","TargetPort":80,"PublishedPort":8080,"PublishMode":"host"},
			{"Protocol":"udp","TargetPort":53,"PublishedPort":5353,"PublishMode":"ingress"}]}}`
)

// translate translates the body of a request and back, and refuses what does not survive.
func translate(body []byte) (swarm.ServiceSpec, error) {
	var in swarm.ServiceSpec
	if err := json.Unmarshal(body, &in); err != nil {
		return in, err
	}
	s, err := fromDocker(in)
	if err != nil {
		return in, err
	}
	out := s.toDocker()
	return out, checkServed("service create", in, out)
}

func TestRequestsOfTheDockerCommandAreServed(t *testing.T) {
	t.Parallel()
	for _, body := range []string{plainService, stackService} {
		if _, err := translate([]byte(body)); err != nil {
			t.Error(err)
		}
	}
}

// TestSettingsWithAnotherNameAreServed tests settings that stack files for Docker have, and that Skep calls something else.
func TestSettingsWithAnotherNameAreServed(t *testing.T) {
	t.Parallel()
	got, err := translate([]byte(`{"TaskTemplate":{"ContainerSpec":{"Image":"a"},"Networks":[{"Target":"bridge","Aliases":["web"]}]},
		"UpdateConfig":{"FailureAction":"rollback"},"RollbackConfig":{"FailureAction":"rollback"}}`))
	if err != nil {
		t.Fatal(err)
	}
	if n := got.TaskTemplate.Networks; len(n) != 1 || n[0].Target != "isolated" {
		t.Errorf("the networks are %v, want isolated", n)
	}
	if got.UpdateConfig.FailureAction != "rollback" || got.RollbackConfig.FailureAction != "pause" {
		t.Errorf("the failure actions are %s and %s, want rollback and pause", got.UpdateConfig.FailureAction, got.RollbackConfig.FailureAction)
	}
}

func TestSettingsThatTheSwarmDoesNotHaveAreRefusedByName(t *testing.T) {
	t.Parallel()
	for setting, want := range map[string]string{
		`"TaskTemplate":{"ContainerSpec":{"Image":"a","OpenStdin":true}}`:                                             "TaskTemplate.ContainerSpec.OpenStdin",
		`"TaskTemplate":{"ContainerSpec":{"Image":"a","Privileges":{"SELinuxContext":{"Disable":true}}}}`:             "TaskTemplate.ContainerSpec.Privileges.SELinuxContext.Disable",
		`"TaskTemplate":{"ContainerSpec":{"Image":"a"},"Networks":[{"Target":"n","DriverOpts":{"a":"b"}}]}`:           "TaskTemplate.Networks[0].DriverOpts.a",
		`"TaskTemplate":{"ContainerSpec":{"Image":"a"},"LogDriver":{"Name":"syslog","Options":{"syslog-x":"y"}}}`:     "TaskTemplate.LogDriver.Options.syslog-x",
		`"TaskTemplate":{"ContainerSpec":{"Image":"a"}},"EndpointSpec":{"Ports":[{"Protocol":"sctp"}]}`:               "EndpointSpec.Ports[0].Protocol",
		`"TaskTemplate":{"ContainerSpec":{"Image":"a"}},"UpdateConfig":{"FailureAction":"explode"}`:                   "UpdateConfig.FailureAction",
		`"TaskTemplate":{"ContainerSpec":{"Image":"a","Mounts":[{"Type":"npipe","Source":"x","Target":"y"}]}}`:        "TaskTemplate.ContainerSpec.Mounts[0].Type",
		`"TaskTemplate":{"Runtime":"plugin","PluginSpec":{"name":"x"}}`:                                               "only containers are served",
		`"TaskTemplate":{"ContainerSpec":{"Image":"a","Secrets":[{"SecretName":"s","File":{"Name":"s","UID":"x"}}]}}`: "secret s: owner \"x\"",
	} {
		_, err := translate([]byte("{" + setting + "}"))
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s\ngives %v, want %q", setting, err, want)
		}
	}
}

func TestGenericResourcesHaveNumbersAndNoNames(t *testing.T) {
	t.Parallel()
	_, err := translate([]byte(`{"TaskTemplate":{"ContainerSpec":{"Image":"a"},"Resources":{"Reservations":{"GenericResources":[
		{"DiscreteResourceSpec":{"Kind":"ssd","Value":1}},{"NamedResourceSpec":{"Kind":"gpu","Value":"GPU-1"}}]}}}}`))
	if want := "TaskTemplate.Resources.Reservations.GenericResources[1]"; err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("a generic resource with a name: %v, want a refusal of %s", err, want)
	}
}

// TestAnUnchangedSpecKeepsEverySetting checks the round trip through Docker's API. Docker has no fields for some
// settings of Skep, such as schedules.
func TestAnUnchangedSpecKeepsEverySetting(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		v := &controlv1.ServiceView{Service: &modelv1.Service{Spec: &modelv1.ServiceSpec{}}, Template: &modelv1.TaskTemplate{}}
		fill(t, v.GetService().GetSpec().ProtoReflect(), "spec")
		fill(t, v.GetTemplate().ProtoReflect(), "template")
		for _, defaults := range []bool{false, true} {
			sent, err := json.Marshal(storedSpec(v, v.GetTemplate(), defaults))
			if err != nil {
				t.Fatal(err)
			}
			var in swarm.ServiceSpec
			if err := json.Unmarshal(sent, &in); err != nil {
				t.Fatal(err)
			}
			req := updateWith(t, v, in)
			if diff := cmp.Diff(v.GetService().GetSpec(), req.GetSpec(), protocmp.Transform()); diff != "" {
				t.Fatalf("the spec changes: %s", diff)
			}
			if diff := cmp.Diff(v.GetTemplate(), req.GetTemplate(), protocmp.Transform()); diff != "" {
				t.Fatalf("the template changes: %s", diff)
			}
			if len(req.GetNetworksRm())+len(req.GetNetworksAdd()) > 0 {
				t.Fatalf("the networks change: %v", req)
			}
		}
	})
}

// fill sets random fields of a message.
func fill(t *rapid.T, m protoreflect.Message, path string) {
	fields := m.Descriptor().Fields()
	for i := range fields.Len() {
		f := fields.Get(i)
		at := path + "." + string(f.Name())
		if !rapid.Bool().Draw(t, at) {
			continue
		}
		switch {
		case f.IsMap():
			m.Mutable(f).Map().Set(protoreflect.ValueOfString("key").MapKey(), scalar(t, f.MapValue(), at))
		case f.IsList():
			list := m.Mutable(f).List()
			for n := range rapid.IntRange(1, 2).Draw(t, at+" length") {
				if f.Message() == nil {
					list.Append(scalar(t, f, fmt.Sprint(at, n)))
					continue
				}
				item := list.NewElement()
				fill(t, item.Message(), fmt.Sprint(at, n))
				list.Append(item)
			}
		case f.Message() != nil:
			fill(t, m.Mutable(f).Message(), at)
		default:
			m.Set(f, scalar(t, f, at))
		}
	}
}

func scalar(t *rapid.T, f protoreflect.FieldDescriptor, at string) protoreflect.Value {
	n := rapid.IntRange(1, 9).Draw(t, at)
	switch f.Kind() {
	case protoreflect.BoolKind:
		return protoreflect.ValueOfBool(true)
	case protoreflect.EnumKind:
		values := f.Enum().Values()
		return protoreflect.ValueOfEnum(values.Get(n % values.Len()).Number())
	case protoreflect.StringKind:
		return protoreflect.ValueOfString(fmt.Sprint("text", n))
	case protoreflect.BytesKind:
		return protoreflect.ValueOfBytes([]byte(fmt.Sprintf("%016d", n)))
	case protoreflect.Uint32Kind:
		return protoreflect.ValueOfUint32(uint32(n))
	case protoreflect.Uint64Kind:
		return protoreflect.ValueOfUint64(uint64(n))
	case protoreflect.Int64Kind:
		return protoreflect.ValueOfInt64(int64(n))
	case protoreflect.DoubleKind:
		return protoreflect.ValueOfFloat64(float64(n) / 10)
	}
	t.Fatalf("%s: no value for kind %s", at, f.Kind())
	return protoreflect.Value{}
}

// updateWith returns the update of a service to the spec that a client sends.
func updateWith(t rapid.TB, v *controlv1.ServiceView, in swarm.ServiceSpec) *controlv1.UpdateServiceRequest {
	t.Helper()
	want, err := fromDocker(in)
	if err != nil {
		t.Fatal(err)
	}
	req := &controlv1.UpdateServiceRequest{}
	if err := fillUpdate(req, v, want); err != nil {
		t.Fatal(err)
	}
	return req
}

func TestAnUpdateChangesWhatTheClientChanged(t *testing.T) {
	t.Parallel()
	network := []byte("0123456789abcdef")
	v := &controlv1.ServiceView{
		Service: &modelv1.Service{Spec: &modelv1.ServiceSpec{
			Name: "web", Mode: &modelv1.ServiceSpec_Replicated{Replicated: &modelv1.Replicated{Replicas: 1}},
			Update: &modelv1.UpdateConfig{Parallelism: 2, Wait: modelv1.UpdateWait_UPDATE_WAIT_MONITORED},
		}},
		Template: &modelv1.TaskTemplate{
			Container: &modelv1.ContainerSpec{Image: "docker.io/library/nginx:1", Env: []string{"A=1"}}, Defaults: 1,
			Networks: []*modelv1.NetworkMembership{{Network: network}},
		},
		Networks: []*controlv1.NetworkSummary{{Id: network, Name: "front"}},
	}
	want := storedSpec(v, v.GetTemplate(), false)
	want.TaskTemplate.ContainerSpec.Env = []string{"A=2"}
	want.UpdateConfig.Parallelism = 3
	want.TaskTemplate.Networks = []swarm.NetworkAttachmentConfig{{Target: "front"}, {Target: "back", Aliases: []string{"w"}}}
	req := updateWith(t, v, want)
	spec, template := proto.CloneOf(v.GetService().GetSpec()), proto.CloneOf(v.GetTemplate())
	spec.Update.Parallelism, template.Container.Env = 3, []string{"A=2"}
	expected := &controlv1.UpdateServiceRequest{Spec: spec, Template: template, NetworksRm: []string{idText(network)},
		NetworksAdd: []*controlv1.NetworkRef{{Ref: "front"}, {Ref: "back", Aliases: []string{"w"}}}}
	if diff := cmp.Diff(expected, req, protocmp.Transform()); diff != "" {
		t.Error(diff)
	}
}

// TestAnotherOrderOfMountsChangesNothing sends mounts as the docker command does, which sorts them by their sources.
func TestAnotherOrderOfMountsChangesNothing(t *testing.T) {
	t.Parallel()
	data := &modelv1.Mount{Type: modelv1.MountType_MOUNT_TYPE_VOLUME, Source: "data", Target: "/data"}
	site := &modelv1.Mount{Type: modelv1.MountType_MOUNT_TYPE_BIND, Source: "/srv/site", Target: "/site"}
	v := &controlv1.ServiceView{Service: &modelv1.Service{Spec: &modelv1.ServiceSpec{Name: "web"}},
		Template: &modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{Image: "nginx", Mounts: []*modelv1.Mount{data, site}}}}
	for name, tt := range map[string]struct{ sent, want []*modelv1.Mount }{
		"the same mounts": {[]*modelv1.Mount{site, data}, []*modelv1.Mount{data, site}},
		"another mount":   {[]*modelv1.Mount{site, site}, []*modelv1.Mount{site, site}},
	} {
		sent := storedSpec(v, v.GetTemplate(), false)
		sent.TaskTemplate.ContainerSpec.Mounts = nil
		for _, m := range tt.sent {
			sent.TaskTemplate.ContainerSpec.Mounts = append(sent.TaskTemplate.ContainerSpec.Mounts, mountToDocker(m))
		}
		req := updateWith(t, v, sent)
		if diff := cmp.Diff(tt.want, req.GetTemplate().GetContainer().GetMounts(), protocmp.Transform()); diff != "" {
			t.Errorf("%s: %s", name, diff)
		}
	}
}

// TestAPolicyKeepsWhatOnlySkepHas changes policies that clients do not see, because they have the defaults.
func TestAPolicyKeepsWhatOnlySkepHas(t *testing.T) {
	t.Parallel()
	stored := servicespec.DefaultUpdate()
	stored.Wait = modelv1.UpdateWait_UPDATE_WAIT_MONITORED
	changed := proto.CloneOf(stored)
	changed.Parallelism = 2
	for name, tt := range map[string]struct {
		have   *modelv1.UpdateConfig
		client *swarm.UpdateConfig
		want   *modelv1.UpdateConfig
	}{
		"a default policy is changed":         {stored, updateToDocker(changed), changed},
		"a default policy stays":              {stored, nil, stored},
		"a changed policy gets the defaults":  {changed, nil, stored},
		"a service without a policy gets one": {nil, updateToDocker(changed), &modelv1.UpdateConfig{Parallelism: 2, Monitor: stored.GetMonitor(), FailureAction: stored.GetFailureAction(), Order: stored.GetOrder()}},
	} {
		v := &controlv1.ServiceView{Service: &modelv1.Service{Spec: &modelv1.ServiceSpec{Name: "web", Update: tt.have}}, Template: &modelv1.TaskTemplate{}}
		sent := storedSpec(v, v.GetTemplate(), false)
		sent.UpdateConfig = tt.client
		req := updateWith(t, v, sent)
		if diff := cmp.Diff(tt.want, req.GetSpec().GetUpdate(), protocmp.Transform()); diff != "" {
			t.Errorf("%s: %s", name, diff)
		}
	}
}

func TestNetworksChangeOnlyIfTheyDiffer(t *testing.T) {
	t.Parallel()
	front, isolated := []byte("0123456789abcdef"), []byte("fedcba9876543210")
	view := func(networks ...[]byte) *controlv1.ServiceView {
		v := &controlv1.ServiceView{Template: &modelv1.TaskTemplate{}, Networks: []*controlv1.NetworkSummary{{Id: front, Name: "front"}, {Id: isolated, Name: "isolated"}}}
		for _, n := range networks {
			v.Template.Networks = append(v.Template.Networks, &modelv1.NetworkMembership{Network: n})
		}
		return v
	}
	for _, tt := range []struct {
		name        string
		have        *controlv1.ServiceView
		want        []string
		leave, join int
	}{
		{"none for a service in the default network", view(isolated), nil, 0, 0},
		{"none for a service of the hosts' network", view(), nil, 0, 0},
		{"the same by name", view(front), []string{"front"}, 0, 0},
		{"the same by id", view(front), []string{idText(front)}, 0, 0},
		{"the hosts' network again", view(), []string{"host"}, 0, 0},
		{"none for a service in another network", view(front), nil, 1, 0},
		{"from the hosts' network to another", view(), []string{"front"}, 0, 1},
		{"to the hosts' network", view(front), []string{"host"}, 1, 1},
	} {
		var want []*controlv1.NetworkRef
		for _, ref := range tt.want {
			want = append(want, &controlv1.NetworkRef{Ref: ref})
		}
		if leave, join := networkChanges(tt.have, want); len(leave) != tt.leave || len(join) != tt.join {
			t.Errorf("%s: leaves %v and joins %v", tt.name, leave, join)
		}
	}
}

// TestATaskOnTheNetworkOfItsNodeHasAnAddress checks what Traefik and Prometheus need to find a task.
func TestATaskOnTheNetworkOfItsNodeHasAnAddress(t *testing.T) {
	t.Parallel()
	for address, want := range map[string]string{"192.0.2.7": "192.0.2.7/32", "2001:db8::7": "2001:db8::7/128", "": "", "node.example.com": ""} {
		task := dockerTask(&controlv1.TaskView{Task: &modelv1.Task{}, NodeAddress: address}, &controlv1.ServiceView{})
		got := ""
		for _, a := range task.NetworksAttachments {
			got += a.Addresses[0].String()
			if listed, _ := predefined(hostNetwork); a.Network.ID != listed.ID || a.Network.Spec.Name != "host" {
				t.Errorf("%s: network %+v, want the one in the list of networks", address, a.Network)
			}
		}
		if got != want {
			t.Errorf("%q: address %q, want %q", address, got, want)
		}
	}
	front := []byte("0123456789abcdef")
	task := dockerTask(&controlv1.TaskView{Task: &modelv1.Task{Attachments: []*modelv1.Attachment{{Network: front, Address: []byte{10, 0, 0, 2}}}}, NodeAddress: "192.0.2.7"}, &controlv1.ServiceView{})
	if n := task.NetworksAttachments; len(n) != 1 || n[0].Network.ID != idText(front) {
		t.Errorf("a task with a network of its own has the attachments %+v", n)
	}
}

// TestAContainerShowsItsIPv6Address also checks that a task has only its IPv4 address, as in Docker, because Prometheus
// reads the metrics of a task from each of its addresses.
func TestAContainerShowsItsIPv6Address(t *testing.T) {
	t.Parallel()
	front := []byte("0123456789abcdef")
	for ipv6, want := range map[bool]string{false: "invalid IP/0", true: "fd79:3125:81da::a00:2/120"} {
		task := dockerTask(&controlv1.TaskView{Task: &modelv1.Task{Attachments: []*modelv1.Attachment{{Network: front, Address: []byte{10, 0, 0, 2}}}}},
			&controlv1.ServiceView{Networks: []*controlv1.NetworkSummary{{Id: front, Name: "front", Subnets: []string{"10.0.0.0/24"}, Ipv6: ipv6}}})
		at := endpointsOf(task)["front"]
		if got := fmt.Sprintf("%s/%d", at.GlobalIPv6Address, at.GlobalIPv6PrefixLen); got != want || at.IPAddress.String() != "10.0.0.2" {
			t.Errorf("a network with IPv6 %v: the container has %s and %s, want 10.0.0.2 and %s", ipv6, at.IPAddress, got, want)
		}
		if n := task.NetworksAttachments; len(n) != 1 || len(n[0].Addresses) != 1 || n[0].Addresses[0].String() != "10.0.0.2/24" {
			t.Errorf("a network with IPv6 %v: the task has %+v, want only 10.0.0.2/24", ipv6, n)
		}
	}
}

// TestARunningTaskHasItsHostPorts checks what Prometheus needs for ports in host mode.
func TestARunningTaskHasItsHostPorts(t *testing.T) {
	t.Parallel()
	svc := &controlv1.ServiceView{Service: &modelv1.Service{Target: 1}, Template: &modelv1.TaskTemplate{HostPorts: []*modelv1.PublishedPort{{Published: 9100, Target: 80}}}}
	for state, want := range map[taskstate.State]int{taskstate.Running: 1, taskstate.Failed: 0, taskstate.Assigned: 0} {
		task := dockerTask(&controlv1.TaskView{Task: &modelv1.Task{Revision: 1, Status: &modelv1.TaskStatus{State: state}}}, svc)
		ports := task.Status.PortStatus.Ports
		if len(ports) != want || want == 1 && (ports[0].PublishedPort != 9100 || ports[0].Protocol != "tcp" || ports[0].PublishMode != swarm.PortConfigPublishModeHost) {
			t.Errorf("a task in the state %s has the ports %+v, want %d", taskstate.Name(state), ports, want)
		}
	}
}

func TestAnUpdateOfAMountKeepsItsSnapshot(t *testing.T) {
	t.Parallel()
	v := &controlv1.ServiceView{Template: &modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{Image: "alpine", Mounts: []*modelv1.Mount{{
		Type: modelv1.MountType_MOUNT_TYPE_VOLUME, Source: "db", Target: "/data", ReadOnly: true, VolumeSnapshot: &modelv1.VolumeSnapshot{MaxPause: 7},
	}}}}, Service: &modelv1.Service{Spec: &modelv1.ServiceSpec{Name: "saver"}}}
	for source, target := range map[string]string{"db": "/other", "other": "/data"} {
		in := storedSpec(v, v.GetTemplate(), false)
		m := &in.TaskTemplate.ContainerSpec.Mounts[0]
		m.Source, m.Target = source, target
		if got := updateWith(t, v, in).GetTemplate().GetContainer().GetMounts()[0]; got.GetVolumeSnapshot().GetMaxPause() != 7 {
			t.Errorf("got the mount %v, want it with its snapshot", got)
		}
	}
}

func TestAnUpdateKeepsTheCSIRolesAndTranslatesAClusterMount(t *testing.T) {
	t.Parallel()
	v := &controlv1.ServiceView{Template: &modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{Image: "alpine", CsiNode: "d.io", CsiController: "d.io"}}}
	want, in := proto.CloneOf(v.GetTemplate().GetContainer()), storedSpec(v, v.GetTemplate(), false)
	want.Mounts = []*modelv1.Mount{{Type: modelv1.MountType_MOUNT_TYPE_CLUSTER, Source: "data", Target: "/data"}}
	in.TaskTemplate.ContainerSpec.Mounts = append(in.TaskTemplate.ContainerSpec.Mounts, mountToDocker(want.GetMounts()[0]))
	if got := updateWith(t, v, in).GetTemplate().GetContainer(); !proto.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
