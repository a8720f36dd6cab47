package containerd

import (
	"net/netip"
	"os"
	"slices"
	"strings"
	"testing"

	hostcaps "github.com/containerd/containerd/v2/pkg/cap"
	"github.com/google/go-cmp/cmp"
	imagespec "github.com/opencontainers/image-spec/specs-go/v1"
	specs "github.com/opencontainers/runtime-spec/specs-go"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/testenv"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestArguments(t *testing.T) {
	t.Parallel()
	img := imagespec.ImageConfig{Entrypoint: []string{"entry"}, Cmd: []string{"a", "b"}}
	for _, tt := range []struct {
		name          string
		img           imagespec.ImageConfig
		command, args []string
		want          []string
	}{
		{"neither is set", img, nil, nil, []string{"entry", "a", "b"}},
		{"args replace the image's arguments", img, nil, []string{"x"}, []string{"entry", "x"}},
		{"command replaces both", img, []string{"c"}, nil, []string{"c"}},
		{"command and args replace both", img, []string{"c"}, []string{"x"}, []string{"c", "x"}},
		{"an empty command removes the entrypoint", img, []string{""}, []string{"x"}, []string{"x"}},
		{"the image's arguments then run alone", img, []string{""}, nil, []string{"a", "b"}},
		{"the image has an empty entrypoint", imagespec.ImageConfig{Entrypoint: []string{""}, Cmd: []string{"a"}}, nil, nil, []string{"a"}},
		{"nothing to run", imagespec.ImageConfig{}, nil, nil, nil},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			got, err := arguments(tt.img, &modelv1.ContainerSpec{Command: tt.command, Args: tt.args})
			if !slices.Equal(got, tt.want) || (err != nil) != (tt.want == nil) {
				t.Errorf("%q, %v; want %q", got, err, tt.want)
			}
		})
	}
}

func TestLastVariableOfANameWins(t *testing.T) {
	t.Parallel()
	img := imagespec.ImageConfig{Env: []string{"A=image", "B=image", "GONE=image"}}
	c := &modelv1.ContainerSpec{Env: []string{"B=service", "C=x=y", "A=", "GONE"}, Tty: true}
	want := []string{defaultPath, "HOSTNAME=h", "TERM=xterm", "B=service", "C=x=y", "A="}
	if d := cmp.Diff(want, environment(img, c, "h")); d != "" {
		t.Errorf("want(-) got(+):\n%s", d)
	}
}

func TestCapabilities(t *testing.T) {
	t.Parallel()
	all, err := hostcaps.Current()
	if err != nil {
		t.Fatal(err)
	}
	slices.Sort(all)
	isChown := func(name string) bool { return name == "CAP_CHOWN" }
	for _, tt := range []struct {
		name      string
		add, drop []string
		want      string // in addition to the defaults, or instead of them
		refused   string
	}{
		{name: "all are dropped, some are added", drop: []string{"all"}, add: []string{"net_raw", "CAP_SYS_TIME"}, want: "CAP_NET_RAW CAP_SYS_TIME"},
		{name: "all are dropped", drop: []string{"ALL"}},
		{name: "all are added", add: []string{"ALL", "chown"}, drop: []string{"chown"}, want: strings.Join(all, " ")},
		{name: "all but one are added", add: []string{"all"}, drop: []string{"chown", "ALL"}, want: strings.Join(slices.DeleteFunc(slices.Clone(all), isChown), " ")},
		{name: "unknown capability", drop: []string{"FLY"}, refused: `cap drop: "FLY" is not a capability`},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			if slices.Contains(tt.add, "ALL") {
				testenv.Need(t, testenv.Root) // all are those of this process
			}
			got, err := capabilities(defaultSets[0].capabilities, tt.add, tt.drop)
			if tt.refused != "" {
				if err == nil || !strings.Contains(err.Error(), tt.refused) {
					t.Errorf("%v, want %q", err, tt.refused)
				}
				return
			}
			if err != nil || strings.Join(got, " ") != tt.want {
				t.Errorf("%q, %v; want %q", got, err, tt.want)
			}
		})
	}
}

func TestMounts(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	const (
		isBind  = modelv1.MountType_MOUNT_TYPE_BIND
		isTmpfs = modelv1.MountType_MOUNT_TYPE_TMPFS
	)
	for _, tt := range []struct {
		name    string
		mount   *modelv1.Mount
		want    specs.Mount
		refused string
	}{
		{name: "bind", mount: &modelv1.Mount{Type: isBind, Source: dir, Target: "/x/"},
			want: specs.Mount{Type: "bind", Source: dir, Destination: "/x", Options: []string{"rbind", "rprivate", "rw"}}},
		{name: "a source that is created", mount: &modelv1.Mount{Type: isBind, Source: dir + "/new", Target: "/x", CreateSource: true, Propagation: "rshared"},
			want: specs.Mount{Type: "bind", Source: dir + "/new", Destination: "/x", Options: []string{"rbind", "rshared", "rw"}}},
		{name: "tmpfs", mount: &modelv1.Mount{Type: isTmpfs, Target: "/x", TmpfsSize: 4096, TmpfsMode: 0o700, ReadOnly: true},
			want: specs.Mount{Type: "tmpfs", Source: "tmpfs", Destination: "/x", Options: []string{"nosuid", "nodev", "noexec", "ro", "mode=700", "size=4096"}}},
		{name: "relative target", mount: &modelv1.Mount{Type: isTmpfs, Target: "x"}, refused: "absolute"},
		{name: "the root", mount: &modelv1.Mount{Type: isTmpfs, Target: "/x/.."}, refused: "root"},
		{name: "relative source", mount: &modelv1.Mount{Type: isBind, Source: "x", Target: "/x"}, refused: "absolute"},
		{name: "missing source", mount: &modelv1.Mount{Type: isBind, Source: dir + "/none", Target: "/x"}, refused: "no such file"},
		{name: "propagation", mount: &modelv1.Mount{Type: isBind, Source: dir, Target: "/x", Propagation: "loud"}, refused: `"loud"`},
		{name: "volume", mount: &modelv1.Mount{Type: modelv1.MountType_MOUNT_TYPE_VOLUME, Source: dir, Target: "/x"},
			want: specs.Mount{Type: "bind", Source: dir, Destination: "/x", Options: []string{"rbind", "rprivate", "rw"}}},
		{name: "no type", mount: &modelv1.Mount{Target: "/x"}, refused: "not supported"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			got, err := mounts([]*modelv1.Mount{tt.mount})
			switch {
			case tt.refused != "":
				if err == nil || !strings.Contains(err.Error(), tt.refused) {
					t.Errorf("error %v, want %q", err, tt.refused)
				}
			case err != nil:
				t.Error(err)
			default:
				if d := cmp.Diff([]specs.Mount{tt.want}, got); d != "" {
					t.Errorf("want(-) got(+):\n%s", d)
				}
			}
		})
	}
}

func TestBindMountsAreRecursiveAsAsked(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		recursion      modelv1.BindRecursion
		readOnly, deep bool
		want           string
	}{
		{modelv1.BindRecursion_BIND_RECURSION_UNSPECIFIED, false, true, "rbind rw"},
		{modelv1.BindRecursion_BIND_RECURSION_UNSPECIFIED, true, true, "rbind rro"},
		{modelv1.BindRecursion_BIND_RECURSION_UNSPECIFIED, true, false, "rbind ro"},
		{modelv1.BindRecursion_BIND_RECURSION_DISABLED, false, true, "bind rw"},
		{modelv1.BindRecursion_BIND_RECURSION_WRITABLE, true, true, "rbind ro"},
		{modelv1.BindRecursion_BIND_RECURSION_READONLY, true, true, "rbind rro"},
		{modelv1.BindRecursion_BIND_RECURSION_READONLY, true, false, ""},
		{99, true, true, ""},
	} {
		kind, mode, err := recursion(&modelv1.Mount{BindRecursion: tt.recursion, ReadOnly: tt.readOnly}, tt.deep)
		if got := kind + " " + mode; (err != nil) != (tt.want == "") || err == nil && got != tt.want {
			t.Errorf("%+v: %q, %v", tt, got, err)
		}
	}
}

func TestInitProcessIsThisProgramReadOnly(t *testing.T) {
	t.Parallel()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	got, err := ownProgram("/sbin/docker-init")
	want := specs.Mount{Type: "bind", Source: self, Destination: "/sbin/docker-init", Options: []string{"bind", "rprivate", "ro", "nosuid", "nodev"}}
	if diff := cmp.Diff(want, got); err != nil || diff != "" {
		t.Errorf("%v; want(-) got(+):\n%s", err, diff)
	}
}

func TestServiceMountReplacesDefaultMount(t *testing.T) {
	t.Parallel()
	ours := []specs.Mount{{Destination: "/etc/hosts"}, {Destination: "/etc/hostname"}}
	got := withoutTargets(ours, []specs.Mount{{Destination: "/etc/hosts"}})
	if len(got) != 1 || got[0].Destination != "/etc/hostname" {
		t.Errorf("mounts %v, want only /etc/hostname", got)
	}
}

func TestRlimits(t *testing.T) {
	t.Parallel()
	got, err := rlimits([]*modelv1.Ulimit{{Name: "memlock", Soft: -1, Hard: -1}, {Name: "nofile", Soft: 10, Hard: 20}})
	want := []specs.POSIXRlimit{
		{Type: "RLIMIT_MEMLOCK", Soft: ^uint64(0), Hard: ^uint64(0)},
		{Type: "RLIMIT_NOFILE", Soft: 10, Hard: 20},
	}
	if d := cmp.Diff(want, got); err != nil || d != "" {
		t.Errorf("%v; want(-) got(+):\n%s", err, d)
	}
	for _, bad := range []*modelv1.Ulimit{{Name: "patience"}, {Name: "core", Soft: 2, Hard: 1}} {
		if got, err := rlimits([]*modelv1.Ulimit{bad}); err == nil {
			t.Errorf("%v: %v, want an error", bad, got)
		}
	}
}

func TestHostsLine(t *testing.T) {
	t.Parallel()
	for entry, want := range map[string]string{
		"192.0.2.1 a b":  "192.0.2.1\ta b\n",
		"a:192.0.2.1":    "192.0.2.1\ta\n",
		"a:2001:db8::1":  "2001:db8::1\ta\n",
		"a:[::1]":        "::1\ta\n",
		"host-gateway a": "192.0.2.254\ta\n",
		"a:host-gateway": "192.0.2.254\ta\n",
		"192.0.2.1":      "",
		"a b":            "",
		"":               "",
		":192.0.2.1":     "",
	} {
		got, err := hostsLine(entry, netip.MustParseAddr("192.0.2.254"))
		if got != want || (err == nil) != (want != "") {
			t.Errorf("%q: %q, %v; want %q", entry, got, err, want)
		}
	}
}

// inNetworks is the namespace of a container with networks.
var inNetworks = &exec.NetworkNamespace{Nameserver: netip.MustParseAddr("127.0.0.11")}

func TestServiceSettingsReplaceThoseOfTheHostsResolvConf(t *testing.T) {
	t.Parallel()
	const host = "nameserver 192.0.2.53\nnameserver 192.0.2.54\nsearch host.example\noptions rotate\n"
	for _, tt := range []struct {
		own           *modelv1.DNSConfig
		onHost, inNet string // the latter without the name server
	}{
		{&modelv1.DNSConfig{Nameservers: []string{"192.0.2.1", "2001:db8::1"}},
			"nameserver 192.0.2.1\nnameserver 2001:db8::1\nsearch host.example\noptions rotate\n",
			"search host.example\noptions rotate ndots:0\n"},
		{&modelv1.DNSConfig{Search: []string{"a.example", "b.example"}, Options: []string{"ndots:2", "timeout:1"}},
			"nameserver 192.0.2.53\nnameserver 192.0.2.54\nsearch a.example b.example\noptions ndots:2 timeout:1\n",
			"search a.example b.example\noptions ndots:2 timeout:1\n"},
		{&modelv1.DNSConfig{Search: []string{"."}},
			"nameserver 192.0.2.53\nnameserver 192.0.2.54\noptions rotate\n",
			"options rotate ndots:0\n"},
	} {
		if got := resolvConf(host, tt.own, nil); got != tt.onHost {
			t.Errorf("%v on the host's network: %q, want %q", tt.own, got, tt.onHost)
		}
		if got := resolvConf(host, tt.own, inNetworks); got != "nameserver 127.0.0.11\n"+tt.inNet {
			t.Errorf("%v with networks: %q, want %q after the name server", tt.own, got, tt.inNet)
		}
	}
	if got := resolvConf("", &modelv1.DNSConfig{Options: []string{"rotate"}}, nil); got != "options rotate\n" {
		t.Errorf("without a file of the host: %q, want only the option", got)
	}
}

func TestResolvConf(t *testing.T) {
	t.Parallel()
	for host, want := range map[string]string{
		"": "options ndots:0\n",
		"# search no\nnameserver 192.0.2.53\nsearch a.example b.example\noptions edns0 trust-ad\n": "search a.example b.example\noptions edns0 trust-ad ndots:0\n",
		"domain old.example\nsearch new.example\noptions rotate\noptions ndots:2":                  "search new.example\noptions rotate ndots:2\n",
		"options ndots:x ndots timeout:1\nsearch\nsortlist 192.0.2.0\n":                            "options timeout:1 ndots:0\n",
	} {
		if got := resolvConf(host, nil, inNetworks); got != "nameserver 127.0.0.11\n"+want {
			t.Errorf("%q: %q, want %q after the name server", host, got, want)
		}
	}
}

func TestTheHostGatewayDependsOnTheNetworkOfTheContainer(t *testing.T) {
	t.Parallel()
	for want, ns := range map[string]*exec.NetworkNamespace{"\n192.0.2.254\tgw\n": {Host: netip.MustParseAddr("192.0.2.254")}, "\n127.0.0.1\tgw\n": nil} {
		if got, err := hostsFile("web", ns, []string{"host-gateway gw"}); err != nil || !strings.HasSuffix(got, want) {
			t.Errorf("hosts file %q, %v; want it to end with %q", got, err, want)
		}
	}
}

// FuzzHostsLine checks that one entry gives exactly one line, so that an entry cannot add
// others.
func FuzzHostsLine(f *testing.F) {
	f.Add("192.0.2.1 a")
	f.Add("a:::1")
	f.Add("192.0.2.1 a\n192.0.2.2 b")
	f.Fuzz(func(t *testing.T, entry string) {
		got, err := hostsLine(entry, netip.MustParseAddr("192.0.2.254"))
		if err == nil && (strings.Count(got, "\n") != 1 || !strings.HasSuffix(got, "\n")) {
			t.Errorf("%q gives %q, want one line", entry, got)
		}
	})
}
