package servicespec

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// confinedVersion returns a service without access to its host.
func confinedVersion() Version {
	return Version{
		Service: &modelv1.Service{Spec: &modelv1.ServiceSpec{Name: "web", Ports: []*modelv1.PublishedPort{{Published: 5432, Target: 5432, From: []string{"10.0.0.0/8"}}}}},
		Template: &modelv1.TaskTemplate{
			Defaults: 3, Networks: []*modelv1.NetworkMembership{{Network: []byte{1}}}, Secrets: []*modelv1.FileReference{{File: []byte{1}, Name: "db"}},
			Container: &modelv1.ContainerSpec{Image: "app:1@sha256:11", Userns: modelv1.Userns_USERNS_PRIVATE, NoNewPrivileges: true, CapDrop: []string{"ALL"}},
		},
	}
}

func differencesText(old, next Version) string {
	var texts []string
	for _, d := range Differences(old, next) {
		texts = append(texts, strings.TrimSpace(d.Change+" "+d.Kind+" "+d.Value))
	}
	return strings.Join(texts, "; ")
}

func bindMount(source, target string, readOnly bool) *modelv1.Mount {
	return &modelv1.Mount{Type: modelv1.MountType_MOUNT_TYPE_BIND, Source: source, Target: target, ReadOnly: readOnly}
}

func TestDifferencesSayWhatAServiceGainsAndLoses(t *testing.T) {
	t.Parallel()
	type container = modelv1.ContainerSpec
	for want, change := range map[string]func(Version, *container){
		"": func(Version, *container) {},
		"added image app:1@sha256:22; removed image app:1@sha256:11": func(_ Version, c *container) { c.Image = "app:1@sha256:22" },
		"added published port 5432:5432/tcp from all; removed published port 5432:5432/tcp from 10.0.0.0/8": func(v Version, _ *container) {
			v.Service.Spec.Ports[0].From = nil
		},
		"added published port 5432:5432/tcp from 128.0.0.0/1; added published port 5432:5432/tcp from 1.2.3.4": func(v Version, _ *container) {
			v.Service.Spec.Ports[0].From = []string{"1.2.3.4", "10.0.0.0/8", "128.0.0.0/1"}
		},
		"added host port 53:5353/udp from all": func(v Version, _ *container) {
			v.Template.HostPorts = []*modelv1.PublishedPort{{Published: 53, Target: 5353, Protocol: modelv1.PortProtocol_PORT_PROTOCOL_UDP}}
		},
		"added bind mount /:/c:ro; added bind mount /var:/d:rw; added bind mount /etc:/b:ro; added bind mount /a/b:/a:rw": func(_ Version, c *container) {
			c.Mounts = []*modelv1.Mount{bindMount("/a/b", "/a", false), bindMount("/./etc//", "/b", true), bindMount("/", "/c", true), bindMount("/var", "/d", false)}
		},
		`added bind mount "/a\x1b[2J\n\u202e":"/b:ro":rw`: func(_ Version, c *container) {
			c.Mounts = []*modelv1.Mount{bindMount("/a\x1b[2J\n\u202e", "/b:ro", false)}
		},
		"added volume on a host path data:/d:rw; changed other mounts": func(_ Version, c *container) {
			c.Mounts = []*modelv1.Mount{
				{Type: modelv1.MountType_MOUNT_TYPE_VOLUME, Source: "data", Target: "/d", VolumeOptions: map[string]string{"o": "bind", "device": "/etc"}},
				{Type: modelv1.MountType_MOUNT_TYPE_TMPFS, Target: "/tmp"},
			}
		},
		"added capability CAP_SYS_ADMIN; added capability CAP_NET_ADMIN; added capability CAP_CHOWN": func(_ Version, c *container) {
			c.CapAdd = []string{"CAP_CHOWN", "CAP_NET_ADMIN", "CAP_SYS_ADMIN"}
		},
		"added device /dev/sda:/dev/sda:rwm; added device nvidia.com/gpu=all": func(_ Version, c *container) {
			c.Devices = []*modelv1.Device{{Source: "/dev/sda"}, {Source: "nvidia.com/gpu=all"}}
		},
		"added CSI node plugin nfs; added host namespace network; added host namespace user; changed networks": func(v Version, c *container) {
			v.Template.Networks, c.Userns, c.CsiNode = nil, 0, "nfs"
		},
		"removed security option no-new-privileges; removed dropped capability ALL; removed secret db": func(v Version, c *container) {
			c.NoNewPrivileges, c.CapDrop, v.Template.Secrets = false, nil, nil
		},
		"changed secret db; added identity with login; added config conf": func(v Version, _ *container) {
			v.Template.Secrets[0].File, v.Template.Configs = []byte{2}, []*modelv1.FileReference{{Name: "conf"}}
			v.Template.Identity = &modelv1.ServiceIdentity{Login: true}
		},
		"added sysctl kernel.shmmax; added ulimit rtprio=1:99": func(_ Version, c *container) {
			c.Sysctls, c.Ulimits = map[string]string{"kernel.shmmax": "1"}, []*modelv1.Ulimit{{Name: "rtprio", Soft: 1, Hard: 99}}
		},
		"changed arguments; changed variables; changed service labels; changed registry logins": func(v Version, c *container) {
			c.Args, c.Env = []string{"x"}, []string{"A=b"}
			v.Service.Spec.Labels, v.Service.RegistryAuths = map[string]string{"a": "b"}, []*modelv1.RegistryAuth{{}}
		},
	} {
		next := confinedVersion()
		change(next, next.Template.GetContainer())
		if got := differencesText(confinedVersion(), next); got != want {
			t.Errorf("got  %s\nwant %s", got, want)
		}
	}
	const want = "added image app:1@sha256:11; added published port 5432:5432/tcp from 10.0.0.0/8; added secret db; added container defaults 3; " +
		"added security option no-new-privileges; added dropped capability ALL"
	if got := differencesText(Version{}, confinedVersion()); got != want {
		t.Errorf("for a new service:\ngot  %s\nwant %s", got, want)
	}
}

func TestALongNameHidesNeitherTheDigestNorTheEndOfAPath(t *testing.T) {
	t.Parallel()
	padding, digest := strings.Repeat("/a/..", 500), "@sha256:"+strings.Repeat("2", 64)
	old, next := confinedVersion(), confinedVersion()
	old.Template.Container.Mounts = []*modelv1.Mount{bindMount(padding+"/tmp"+padding+"/etc", "/host", true)}
	next.Template.Container.Mounts = []*modelv1.Mount{bindMount(padding+padding+"/etc", "/host", true)}
	next.Template.Container.Image = strings.Repeat("a", 400) + digest
	got := Differences(old, next)
	if len(got) != 4 || !strings.HasSuffix(got[0].Value, digest) || got[1].Change != Added || !strings.HasSuffix(got[1].Value, `/etc":/host:ro`) {
		t.Errorf("got %+v, want an image with its digest and a mount of /etc, and the removal of the former ones", got)
	}
}

// shownFields are the only texts whose values the audit trail may contain. Of a map, it may contain only the keys.
var shownFields = strings.Fields(`ContainerSpec.image ContainerSpec.cap_add ContainerSpec.cap_drop ContainerSpec.csi_node ContainerSpec.sysctls
	Mount.source Mount.target Mount.propagation Device.source Device.target Device.permissions Ulimit.name PublishedPort.from
	FileReference.name Resources.generic`)

const plantedMarker = "HUNTER"

// plant gives random values to most fields of m, at any depth. Each text that is not in shownFields gets plantedMarker.
func plant(r *rand.Rand, m protoreflect.Message) {
	fields := m.Descriptor().Fields()
	for i := range fields.Len() {
		f := fields.Get(i)
		isShown := slices.Contains(shownFields, fmt.Sprintf("%s.%s", m.Descriptor().Name(), f.Name()))
		switch {
		case r.IntN(5) == 0:
		case f.IsMap():
			entries := m.Mutable(f).Map()
			keys := []protoreflect.Value{plantedValue(r, f.MapKey(), protoreflect.Value{}, isShown)}
			if f.Name() == "volume_options" {
				keys = append(keys, protoreflect.ValueOfString("device"), protoreflect.ValueOfString("o"), protoreflect.ValueOfString("type"))
			}
			for _, key := range keys {
				entries.Set(key.MapKey(), plantedValue(r, f.MapValue(), entries.NewValue(), false))
			}
		case f.IsList():
			for list := m.Mutable(f).List(); list.Len() == 0 || r.IntN(2) == 0; {
				list.Append(plantedValue(r, f, list.NewElement(), isShown))
			}
		default:
			m.Set(f, plantedValue(r, f, m.NewField(f), isShown))
		}
	}
}

func plantedValue(r *rand.Rand, f protoreflect.FieldDescriptor, zero protoreflect.Value, isShown bool) protoreflect.Value {
	text := fmt.Sprintf([]string{"%[1]s%[2]d", "%[1]s%[2]d=%[1]s", "/%[1]s/%[2]d"}[r.IntN(3)], plantedMarker, r.IntN(3))
	if isShown {
		text = strings.Repeat([]string{"/a", "b", "\x1b[2J\n", "\u202e\"", "c@d"}[r.IntN(5)], 1+r.IntN(2)*r.IntN(300))
	}
	switch f.Kind() {
	case protoreflect.StringKind:
		return protoreflect.ValueOfString(text)
	case protoreflect.BytesKind:
		return protoreflect.ValueOfBytes([]byte(text))
	case protoreflect.BoolKind:
		return protoreflect.ValueOfBool(r.IntN(2) == 0)
	case protoreflect.EnumKind:
		return protoreflect.ValueOfEnum(f.Enum().Values().Get(r.IntN(f.Enum().Values().Len())).Number())
	case protoreflect.Uint32Kind:
		return protoreflect.ValueOfUint32(r.Uint32N(3))
	case protoreflect.Int64Kind:
		return protoreflect.ValueOfInt64(r.Int64N(3))
	case protoreflect.MessageKind:
		plant(r, zero.Message())
	default:
	}
	return zero
}

func TestDifferencesContainNoValueOfAnyOtherSetting(t *testing.T) {
	t.Parallel()
	kinds := map[string]bool{}
	for seed := range uint64(100) {
		r := rand.New(rand.NewPCG(seed, 0))
		random := func() Version {
			v := Version{Service: &modelv1.Service{}, Template: &modelv1.TaskTemplate{}}
			plant(r, v.Service.ProtoReflect())
			plant(r, v.Template.ProtoReflect())
			return v
		}
		old, next := random(), random()
		for _, d := range slices.Concat(Differences(old, next), Differences(Version{}, next)) {
			kinds[d.Kind] = true
			if strings.Contains(strings.ToUpper(fmt.Sprint(d)), plantedMarker) {
				t.Fatalf("seed %d: %+v contains the value of a setting that must only be named", seed, d)
			}
			if len(d.Value) > 256 || strings.ContainsFunc(d.Value, func(r rune) bool { return r < ' ' || r > '~' }) {
				t.Fatalf("seed %d: value %q, want at most 256 bytes of printable ASCII", seed, d.Value)
			}
		}
		if got := Differences(next, Version{proto.CloneOf(next.Service), proto.CloneOf(next.Template)}); len(got) > 0 {
			t.Fatalf("seed %d: equal versions have the differences %+v", seed, got)
		}
	}
	for _, k := range accessKinds {
		if !kinds[k.name] {
			t.Errorf("no seed has changed a setting of the kind %q", k.name)
		}
	}
}
