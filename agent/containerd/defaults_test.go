package containerd

import (
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/containerd/containerd/v2/core/containers"
	"github.com/containerd/containerd/v2/pkg/namespaces"
	"github.com/containerd/containerd/v2/pkg/oci"
	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	imagespec "github.com/opencontainers/image-spec/specs-go/v1"
	specs "github.com/opencontainers/runtime-spec/specs-go"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/id"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// generate returns the spec of a container with the given defaults on a host.
func generate(t *testing.T, defaults uint32, host hostSupport, parent string) *specs.Spec {
	t.Helper()
	return generateIn(t, nil, defaults, host, parent)
}

// generateIn returns the spec of a container in a network namespace.
func generateIn(t *testing.T, ns *exec.NetworkNamespace, defaults uint32, host hostSupport, parent string) *specs.Spec {
	t.Helper()
	task, err := id.Parse("0000000000000000000000001")
	if err != nil {
		t.Fatal(err)
	}
	tmpl := &modelv1.TaskTemplate{Defaults: defaults, Container: &modelv1.ContainerSpec{
		Image: "registry.test/box:1", Command: []string{"run"}, User: "1000:1000",
		Ulimits: []*modelv1.Ulimit{{Name: "nofile", Soft: 10, Hard: 20}},
	}}
	r := &Runtime{cfg: Config{CgroupParent: parent}, host: host}
	opts, err := r.specOpts(exec.Spec{Task: task, Template: tmpl}, tmpl, imagespec.ImageConfig{}, ns, nil)
	if err != nil {
		t.Fatal(err)
	}
	opts = append([]oci.SpecOpts{oci.WithRootFSPath(t.TempDir())}, opts...)
	ctx := namespaces.WithNamespace(t.Context(), "skep")
	spec, err := oci.GenerateSpec(ctx, nil, &containers.Container{ID: task.String()}, opts...)
	if err != nil {
		t.Fatal(err)
	}
	spec.Root.Path = "rootfs"
	spec.Linux.Seccomp = nil // depends on the kernel and the architecture
	return spec
}

// hosts are the kinds of hosts for which the defaults differ.
var hosts = map[string]hostSupport{
	"cgroup v1":               {},
	"cgroup v2":               {cgroupV2: true},
	"cgroup v2 with AppArmor": {cgroupV2: true, appArmor: true, allGroups: true},
}

// TestDefaults0MatchReleasedSpec compares with testdata/defaults-0.json,
// the spec that commit 5b875d3 generates on any host.
func TestDefaults0MatchReleasedSpec(t *testing.T) {
	t.Parallel()
	want, err := os.ReadFile(filepath.Join("testdata", "defaults-0.json"))
	if err != nil {
		t.Fatal(err)
	}
	for name, host := range hosts {
		got, err := json.MarshalIndent(generate(t, 0, host, "/skep"), "", "\t")
		if err != nil {
			t.Fatal(err)
		}
		if d := cmp.Diff(strings.TrimSpace(string(want)), string(got)); d != "" {
			t.Errorf("%s: want(-) got(+):\n%s", name, d)
		}
	}
}

func TestDefaults1DifferFromDefaults0(t *testing.T) {
	t.Parallel()
	for name, host := range hosts {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			want := generate(t, 0, host, "/skep")
			want.Mounts = slices.DeleteFunc(want.Mounts, func(m specs.Mount) bool { return m.Destination == "/run" })
			for _, caps := range []*[]string{&want.Process.Capabilities.Bounding, &want.Process.Capabilities.Effective, &want.Process.Capabilities.Permitted} {
				*caps = slices.DeleteFunc(slices.Clone(*caps), func(c string) bool { return c == "CAP_NET_RAW" })
			}
			if host.cgroupV2 {
				want.Linux.Namespaces = append(want.Linux.Namespaces, specs.LinuxNamespace{Type: specs.CgroupNamespace})
			}
			if host.appArmor {
				want.Process.ApparmorProfile = "skep-default"
			}
			if d := cmp.Diff(want, generate(t, 1, host, "/skep")); d != "" {
				t.Errorf("want(-) got(+):\n%s", d)
			}
		})
	}
}

func TestDefaults2DifferFromDefaults1(t *testing.T) {
	t.Parallel()
	for name, host := range hosts {
		want := generate(t, 1, host, "/skep")
		want.Process.NoNewPrivileges = false
		if d := cmp.Diff(want, generate(t, 2, host, "/skep")); d != "" {
			t.Errorf("%s: want(-) got(+):\n%s", name, d)
		}
	}
}

func TestDefaults3AddOnlyTheHelperForChecks(t *testing.T) {
	t.Parallel()
	want := defaultSets[2]
	want.checkHelper = true
	if d := cmp.Diff(want, defaultSets[3], cmp.AllowUnexported(defaultSet{})); d != "" {
		t.Errorf("want(-) got(+):\n%s", d)
	}
}

func TestManagersAndClientsKnowWhatTheDefaultsDo(t *testing.T) {
	t.Parallel()
	if got := len(defaultSets) - 1; got != int(clusterspec.LatestDefaults) {
		t.Errorf("the last set is %d, and clusterspec.LatestDefaults is %d", got, clusterspec.LatestDefaults)
	}
	for n, set := range defaultSets {
		if got := clusterspec.AllowsNewPrivileges(uint32(n)); got != set.newPrivileges {
			t.Errorf("AllowsNewPrivileges(%d) = %t, want %t", n, got, set.newPrivileges)
		}
	}
}

func TestNetworkNamespaceChangesOnlyNetworkDefaults(t *testing.T) {
	t.Parallel()
	for name, host := range hosts {
		for n := range defaultSets {
			want := generate(t, uint32(n), host, "/skep")
			want.Linux.Namespaces = append(want.Linux.Namespaces, specs.LinuxNamespace{Type: specs.NetworkNamespace, Path: "/run/ns"})
			for _, caps := range []*[]string{&want.Process.Capabilities.Bounding, &want.Process.Capabilities.Effective, &want.Process.Capabilities.Permitted} {
				*caps = []string{
					"CAP_AUDIT_WRITE", "CAP_CHOWN", "CAP_DAC_OVERRIDE", "CAP_FOWNER", "CAP_FSETID", "CAP_KILL", "CAP_MKNOD",
					"CAP_NET_BIND_SERVICE", "CAP_NET_RAW", "CAP_SETFCAP", "CAP_SETGID", "CAP_SETPCAP", "CAP_SETUID", "CAP_SYS_CHROOT",
				}
			}
			want.Linux.Sysctl = map[string]string{"net.ipv4.ip_unprivileged_port_start": "0"}
			if host.allGroups {
				want.Linux.Sysctl["net.ipv4.ping_group_range"] = "0 2147483647"
			}
			got := generateIn(t, &exec.NetworkNamespace{Path: "/run/ns"}, uint32(n), host, "/skep")
			byType := cmpopts.SortSlices(func(a, b specs.LinuxNamespace) bool { return a.Type < b.Type })
			if d := cmp.Diff(want, got, byType); d != "" {
				t.Errorf("%s, defaults %d: want(-) got(+):\n%s", name, n, d)
			}
		}
	}
}

func TestContainerUsesCgroupParent(t *testing.T) {
	t.Parallel()
	for name, host := range hosts {
		for n := range defaultSets {
			got := generate(t, uint32(n), host, "/lab/one").Linux.CgroupsPath
			if !strings.HasPrefix(got, "/lab/one/") {
				t.Errorf("%s, defaults %d: cgroup %s, want it below /lab/one", name, n, got)
			}
		}
	}
}

func TestUnknownDefaultsAreRejected(t *testing.T) {
	t.Parallel()
	tmpl := &modelv1.TaskTemplate{Defaults: uint32(len(defaultSets)), Container: &modelv1.ContainerSpec{Command: []string{"run"}}}
	_, err := (&Runtime{}).specOpts(exec.Spec{}, tmpl, imagespec.ImageConfig{}, nil, nil)
	if err == nil || !strings.Contains(err.Error(), "not supported") {
		t.Errorf("specOpts with unknown defaults: %v, want an error", err)
	}
}
