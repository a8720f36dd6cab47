package teamspec

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"github.com/skep-project/skep/internal/placeholder"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func shop(t testing.TB, allow ...string) *modelv1.TeamSpec {
	t.Helper()
	spec, err := Complete(&modelv1.TeamSpec{Name: "shop", Allow: allow})
	if err != nil {
		t.Fatal(err)
	}
	return spec
}

func checked(team *modelv1.TeamSpec, m proto.Message) *Check {
	c := NewCheck(team, "shop_web", func(x []byte) string { return string(x) })
	c.Settings(m)
	return c
}

func TestATeamOwnsItsStackAndTheNamesBelowIt(t *testing.T) {
	t.Parallel()
	for name, want := range map[string]bool{"shop": true, "shop_web": true, "SHOP-a.b": true, "shopping": false, "shop.key": false, "sho": false, "": false, "ſhop": false, "a_shop": false} {
		if got := Owns(shop(t), name); got != want {
			t.Errorf("%q: got %v, want %v", name, got, want)
		}
	}
}

func TestEachFieldHasOneDecision(t *testing.T) {
	t.Parallel()
	var visit func(protoreflect.MessageDescriptor)
	visit = func(m protoreflect.MessageDescriptor) {
		rule := fieldRules[m.Name()]
		var fields []string
		for i := range m.Fields().Len() {
			f := m.Fields().Get(i)
			if fields = append(fields, string(f.Name())); f.IsMap() && f.MapValue().Message() != nil {
				t.Errorf("%s: Check does not look into the messages of a map", f.FullName())
			} else if f.Message() != nil && !f.IsMap() {
				visit(f.Message())
			}
		}
		decided := slices.Sorted(strings.FieldsSeq(rule.free + " " + rule.checked + " " + rule.refused))
		if slices.Sort(fields); !slices.Equal(decided, fields) || (rule.checked == "") != (rule.check == nil) {
			t.Errorf("%s has the fields %v, and fieldRules decides on %v", m.Name(), fields, decided)
		}
	}
	for _, m := range []proto.Message{&modelv1.ServiceSpec{}, &modelv1.TaskTemplate{}, &modelv1.NetworkSpec{}, &modelv1.FileSpec{}} {
		visit(m.ProtoReflect().Descriptor())
	}
}

func TestAFieldWithoutADecisionIsRefused(t *testing.T) {
	t.Parallel()
	later := &modelv1.Mount{Type: modelv1.MountType_MOUNT_TYPE_TMPFS}
	later.ProtoReflect().SetUnknown([]byte{0xf8, 0x07, 1})
	for _, m := range []proto.Message{&modelv1.NodeSpec{Name: "a"}, &modelv1.ContainerSpec{Mounts: []*modelv1.Mount{later}}, &modelv1.Mount{Type: 99}} {
		if !checked(shop(t), m).Failed() {
			t.Errorf("%v is accepted", m)
		}
	}
}

const free, never = "free", "never"

// wantDecision checks that m is free, is never allowed, or passes with the allowance that its refusal names.
func wantDecision(t *testing.T, m proto.Message, want string, allow ...string) {
	t.Helper()
	c := checked(shop(t, allow...), m)
	got := strings.Trim(strings.TrimPrefix(strings.Join(c.Flags(), " "), "--allow "), "'")
	switch {
	case !c.Failed():
		got = free
	case len(c.Flags()) < len(c.violations):
		got = never
	case checked(shop(t, append(allow, got)...), m).Failed():
		t.Errorf("%v: %s does not allow it", m, got)
	}
	if got != want {
		t.Errorf("%v: got %s, want %s (%s)", m, got, want, c.Text())
	}
}

func TestSettingsThatCanGiveAHostAwayAreRefused(t *testing.T) {
	t.Parallel()
	const bind, volume, template = "Mount type: MOUNT_TYPE_BIND ", "Mount type: MOUNT_TYPE_VOLUME ", `TaskTemplate defaults: 1 limits {memory_bytes: 1} networks {network: "isolated"} container {userns: USERNS_PRIVATE} `
	const cifs = volume + `volume_options: [{key: "type" value: "cifs"}, {key: "device" value: "//nas/a"}, {key: "o" value: `
	for text, want := range map[string]string{
		bind + `source: "/srv/rw/"`: free, bind + `source: "/srv/rw" read_only: true`: free, bind + `source: "/srv/ro" read_only: true`: free,
		bind + `source: "/srv/ro"`: "bind=/srv/ro", bind + `source: "/srv/rw/link" read_only: true`: "bind=/srv/rw/link:ro",
		bind + `source: "/srv/rw/link/.."`: never, bind + `source: "/srv/ro:ro"`: never, bind + `source: "/a'; reboot '"`: never, bind + `source: "/{{.Service.Labels.a}}"`: never,
		bind + `source: "/srv/rw" propagation: "rshared"`: never, bind + `source: "/srv/rw" create_source: true`: never, bind + `source: "/srv/rw" bind_recursion: 2`: never,
		volume: free, volume + `source: "shop_{{.Task.Slot}}" volume_options {key: "pin" value: "true"}`: free, volume + `source: "{{.Service.Name}}-a"`: free,
		volume + `source: "bank_data"`: never, volume + `source: "shop{{.Service.Labels.a}}"`: never,
		cifs + `"password=a"}]`: "volume=device=//nas/a o=password=(hidden) type=cifs", cifs + `"password=a,,bind"}]`: never, cifs + `"password={{.Service.Labels.a}}"}]`: never,
		template: free, "TaskTemplate defaults: 1 limits {memory_bytes: 1}": never, `TaskTemplate limits {memory_bytes: 1} networks {network: "shop"}`: never,
		`TaskTemplate defaults: 1 networks {network: "shop"}`: never, "ReplicatedJob completions: 10001": never, "ContainerSpec " + strings.Repeat("mounts {type: MOUNT_TYPE_TMPFS} ", 101): never,
		strings.Replace(template, "USERNS_PRIVATE", "USERNS_UNSPECIFIED", 1): "userns=host",
		template + `networks {network: "front"}`:                             "network=front",
		template + `configs {name: "bank_a"}`:                                never, template + `secrets {name: "shop_a"}`: free, template + "host_ports {published: 22}": "port=22",
		"PublishedPort published: 8099": free, "PublishedPort published: 30000": free, "PublishedPort published: 32768": "port=32768",
		`ContainerSpec cap_add: "CAP_CHOWN" user: "0"`: free, `ContainerSpec cap_add: "ALL"`: "cap=ALL", "ContainerSpec oom_score_adj: -1": never,
		"ContainerSpec stop_grace_period: 600000000001": never, `ContainerSpec sysctls {key: "kernel.shmmax"}`: "sysctl=kernel.shmmax", `ContainerSpec sysctls {key: "net.core.somaxconn"}`: free,
		`Ulimit name: "nofile"`: free, `Ulimit name: "rtprio"`: "ulimit=rtprio", `Device source: "/dev/sda"`: "device=/dev/sda", `Resources generic {key: "gpu"}`: "resource=gpu",
		"Limits pids: 16385": never, "Limits swap_bytes: -1": never, `LogDriver name: "journald"`: "log-driver=journald", "LogDriver max_size: 400000000": never, "LogDriver max_files: 101": never,
		`DNSConfig nameservers: "10.0.0.2"`: free, `DNSConfig nameservers: "::1"`: never, "HealthCheck start_interval: 1000": never, "RestartPolicy delay: 1": never, "Schedule keep: 101": never,
		`NetworkSpec subnets: "10.0.0.0/24"`: never, `NetworkSpec options {key: "metadata"}`: never, `FileSpec labels {key: "com.docker.stack.namespace" value: "bank"}`: never,
	} {
		name, fields, _ := strings.Cut(text, " ")
		kind, err := protoregistry.GlobalTypes.FindMessageByName(protoreflect.FullName("skep.model.v1." + name))
		if err != nil {
			t.Fatal(err)
		}
		m := kind.New().Interface()
		if err := prototext.Unmarshal([]byte(fields), m); err != nil {
			t.Fatal(err)
		}
		wantDecision(t, m, want, "bind=/srv/rw", "bind=/srv/ro:ro", "port=8000-8099")
	}
}

func TestLabelsTakeNoRouteOfOthers(t *testing.T) {
	t.Parallel()
	const router, own = "traefik.http.routers.shop-web.", "Host(`shop.example.com`)"
	for label, want := range map[string]string{
		router + "rule=" + own: free, router + "rule=(Host(`a.shop.test`) || " + own + ") && (Path(`/a`) || !Method(\"GET\"))": free,
		router + "rule=Host(`shop.test`)": "host=shop.test", router + "rule=" + own + " && !Host(`BANK.test`)": "host=bank.test",
		router + "rule=" + own + " || Path(`/`)": never, router + "rule=!" + own: never, router + "rule=" + own + " && Path(`/a`) || Path(`/`)": never,
		router + "rule=HostRegexp(`.*`)": never, router + "rule=Host(`*.shop.test`)": never, router + "rule=": never, router + "rule=" + own + " /* */": never,
		router + "service=shop@swarm": free, router + "service=bank": never, router + "service=shop-a@internal": never,
		router + "middlewares=shop-auth, sso@file": free, router + "middlewares=shop-auth,bank": "middleware=bank", router + "middlewares=bank@swarm@file": never, router + "tls.domains[0].main=a": "label=" + router + "tls.domains[0].main",
		"traefik.http.services.shop.loadbalancer.server.port=80@bank_web:80": never, "traefik.http.services.shop.loadbalancer.server.scheme=http://bank_web/#": never,
		"com.docker.compose.service=bank":       never,
		"Traefik.HTTP.Routers.bank.rule=" + own: never, "traefik.tcp.routers.shop.rule=HostSNI(`*`)": never, "traefik.http.services.shop.loadbalancer.server.url=a": "label=traefik.http.services.shop.loadbalancer.server.url",
		"traefik.http.middlewares.shop.basicauth.usersfile=/a": "label=traefik.http.middlewares.shop.basicauth.usersfile",
		router + "middlewares=https-redirect@swarm":            "middleware=https-redirect", "traefik.http.middlewares.bank.buffering.maxrequestbodybytes=1": never,
		"traefik.http.middlewares.shop.errors.service=bank": never, "traefik.http.middlewares.shop.plugin.a]=1": never,
		"traefik.http.services.shop.loadbalancer.server.port=80": free, "traefik.enable=true": free,
	} {
		key, value, _ := strings.Cut(label, "=")
		wantDecision(t, &modelv1.ServiceSpec{Labels: map[string]string{key: value}}, want, "host=shop.example.com", "host=*.shop.test")
	}
}

func TestATeamCannotDefineAMiddlewareThatItMayUse(t *testing.T) {
	t.Parallel()
	wantDecision(t, &modelv1.ServiceSpec{Labels: map[string]string{"traefik.http.middlewares.sso.compress": "true"}}, never, "middleware=sso")
}

func TestAnInvalidTeamIsRefusedWithAllFaults(t *testing.T) {
	t.Parallel()
	_, err := Complete(&modelv1.TeamSpec{
		Name: "Shop", Stacks: []string{"isolated", "a b"}, Allow: []string{"root=yes", "port=9-1", "network=host", "bind=srv"}, Constraints: []string{"zone"},
		Limits: &modelv1.TeamAmounts{Tasks: new(int64(-1))},
	})
	for _, want := range []string{"capital letters", "isolated is reserved", `"a b"`, `"root"`, "port=9-1", "network=host", "bind=srv", "constraint", "tasks is negative"} {
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v, want %s in it", err, want)
		}
	}
}

func TestHugeLimitsDoNotAddUpToLittle(t *testing.T) {
	t.Parallel()
	var u Use
	if u.AddTasks(4, &modelv1.TaskTemplate{Limits: &modelv1.Limits{MemoryBytes: 1 << 62}}); u.MemoryBytes != math.MaxInt64 {
		t.Errorf("got %d, want the largest number", u.MemoryBytes)
	}
}

func FuzzVolumeName(f *testing.F) {
	for _, source := range []string{"shop_{{.Service.Labels.a}}", "shop{{.Service.Labels.a}}", "{{.Service.Name}}{{.Service.Labels.a}}", "{{ .Service.Name }}-{{- .Task.Slot}}"} {
		f.Add(source, "ping")
	}
	team := shop(f)
	f.Fuzz(func(t *testing.T, source, label string) {
		m := &modelv1.Mount{Type: modelv1.MountType_MOUNT_TYPE_VOLUME, Source: source}
		name, err := placeholder.VolumeName(m, &modelv1.Service{Spec: &modelv1.ServiceSpec{Name: "shop", Labels: map[string]string{"a": label}}}, 1)
		if err == nil && NewCheck(team, "shop", nil).ownsVolume(source) && !Owns(team, name) {
			t.Errorf("%q is accepted and becomes %q", source, name)
		}
	})
}

func FuzzAllowance(f *testing.F) {
	for _, text := range []string{"bind=/a//b:ro", "cap=cap_net_admin", "host=*.A.test", "port=080-90", "middleware=a@swarm", "label=traefik.http.routers.a.tls.domains[0].main", "volume=type=nfs device=:/a o=pass=b"} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		entry, err := ParseAllowance(text)
		if err == nil && strings.ContainsAny(entry, "'\"\\$`;&|<>!\n") {
			t.Errorf("%q becomes %q, which a shell interprets", text, entry)
		}
	})
}
