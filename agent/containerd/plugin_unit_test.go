package containerd

import (
	"errors"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/containerd/containerd/v2/core/containers"
	"github.com/containerd/containerd/v2/pkg/namespaces"
	"github.com/containerd/containerd/v2/pkg/oci"
	"github.com/google/go-cmp/cmp"
	imagespec "github.com/opencontainers/image-spec/specs-go/v1"
	specs "github.com/opencontainers/runtime-spec/specs-go"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/id"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// CSIDir has the directories of all drivers, and every volume is at "disks/volume" in it.
type CSIDir string

func (d CSIDir) DriverDir(driver string) string { return filepath.Join(string(d), driver) }
func (d CSIDir) VolumeDir(id.ID) string         { return d.DriverDir("disks") + "/volume" }

func pluginSpec(t *testing.T, c *modelv1.ContainerSpec) *specs.Spec {
	t.Helper()
	c.Command, c.User = []string{"run"}, "0:0"
	s := exec.Spec{Template: &modelv1.TaskTemplate{Defaults: 1, Container: c}, CSI: CSIDir("/state/csi")}
	opts, err := (&Runtime{host: hostSupport{cgroupV2: true, appArmor: true}}).specOpts(s, s.Template, imagespec.ImageConfig{}, nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	spec, err := oci.GenerateSpec(namespaces.WithNamespace(t.Context(), "skep"), nil, &containers.Container{ID: "x"}, slices.Insert(opts, 0, oci.WithRootFSPath(t.TempDir()))...)
	if err != nil {
		t.Fatal(err)
	}
	spec.Root = nil
	return spec
}

func TestANodePluginIsNotConfined(t *testing.T) {
	t.Parallel()
	s := pluginSpec(t, &modelv1.ContainerSpec{CsiNode: "disks"})
	options := map[string][]string{}
	for _, m := range s.Mounts {
		options[m.Destination] = append(options[m.Destination], m.Options...)
	}
	for want, has := range map[string]bool{
		"no AppArmor":          s.Process.ApparmorProfile == "",
		"no seccomp":           s.Linux.Seccomp == nil,
		"new privileges":       !s.Process.NoNewPrivileges,
		"no hidden paths":      len(s.Linux.MaskedPaths)+len(s.Linux.ReadonlyPaths) == 0,
		"all devices":          cmp.Equal(s.Linux.Resources.Devices, []specs.LinuxDeviceCgroup{{Allow: true, Access: "rwm"}}),
		"three own namespaces": cmp.Equal(s.Linux.Namespaces, []specs.LinuxNamespace{{Type: "uts"}, {Type: "mount"}, {Type: "cgroup"}}),
		"the host's /dev":      slices.Equal(options["/dev"], []string{"rbind", "rslave", "rw"}) && options["/dev/shm"] == nil,
		"a writable /sys":      slices.Contains(options["/sys"], "rw"),
		"a shared directory":   slices.Contains(options["/state/csi/disks"], "rshared") && s.Linux.RootfsPropagation == "shared",
	} {
		if !has {
			t.Errorf("want %s", want)
		}
	}
}

func TestAControllerPluginHasOrdinaryRights(t *testing.T) {
	t.Parallel()
	if diff := cmp.Diff(pluginSpec(t, &modelv1.ContainerSpec{}), pluginSpec(t, &modelv1.ContainerSpec{CsiController: "disks"})); diff != "" {
		t.Error(diff)
	}
}

func TestTheArgumentsOfAPluginGetVariablesButNoSecrets(t *testing.T) {
	t.Parallel()
	env := []string{"NODE=old", "NODE=dev01", "NESTED=$(NODE)", `TOKEN={{secret "token"}}`, "LARGE=" + strings.Repeat("x", maxInsertedBytes)}
	for arg, want := range map[string]string{ // empty: rejected
		"--endpoint=$(CSI_ENDPOINT)": "--endpoint=unix:///csi/csi.sock",
		"$(NODE)/$(NODE)":            "dev01/dev01",
		"$$(NODE) $$$(NODE)":         "$(NODE) $dev01",
		"$(cat file) $NODE $(NODE":   "$(cat file) $NODE $(NODE",
		"$(NESTED)":                  "$(NODE)",
		"$(TOKEN)":                   "",
		"$(LARGE)$(LARGE)":           "",
	} {
		c := &modelv1.ContainerSpec{CsiController: "disks", Env: slices.Clone(env), Args: []string{arg}}
		err := completePlugin(exec.Spec{CSI: CSIDir("/")}, &modelv1.TaskTemplate{Container: c})
		if got := c.GetArgs()[0]; (err != nil) != (want == "") || err == nil && got != want {
			t.Errorf("%s: got %.50q, %v; want %q", arg, got, err, want)
		}
	}
}

func TestTheAgentReachesASocketAtALongPathButFollowsNoLink(t *testing.T) {
	t.Parallel()
	short, err := os.MkdirTemp("", "")
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(short)
	r, task := &Runtime{cfg: Config{StateDir: filepath.Join(short, strings.Repeat("x", 120))}}, id.New()
	socket := filepath.Join(r.taskDir(task.String()), pluginDir, pluginSocket)
	listener, err := net.Listen("unix", short+"/s")
	if err := errors.Join(err, os.MkdirAll(filepath.Dir(socket), 0o700), os.Symlink(short+"/s", socket)); err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	if _, err := r.DialPlugin(t.Context(), task); err == nil {
		t.Error("the agent has followed a link")
	}
	if err := os.Rename(short+"/s", socket); err != nil {
		t.Fatal(err)
	}
	conn, err := r.DialPlugin(t.Context(), task)
	if err != nil {
		t.Fatal(err)
	}
	conn.Close()
}
