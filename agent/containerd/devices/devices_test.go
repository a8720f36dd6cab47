package devices

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/containerd/containerd/v2/core/containers"
	"github.com/google/go-cmp/cmp"
	specs "github.com/opencontainers/runtime-spec/specs-go"
	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/internal/testenv"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// gpus describes two CDI devices. A container of either also gets a variable.
const gpus = `{"cdiVersion": "0.6.0", "kind": "vendor.example/gpu", "containerEdits": {"env": ["DRIVER=1"]}, "devices": [
	{"name": "0", "containerEdits": {"env": ["GPU=0"], "deviceNodes": [{"path": "/dev/gpu0", "type": "c", "major": 240, "minor": 1, "permissions": "rw"}]}},
	{"name": "secret", "containerEdits": {"env": ["GPU=secret"]}}]}`

// hostDevices creates device files and returns their directory.
func hostDevices(t *testing.T) string {
	t.Helper()
	testenv.Need(t, testenv.Root)
	dir := t.TempDir()
	for i, name := range []string{"modem0", "modem1", "disk", "snd/card", "snd/by-id/usb", "pts/0"} {
		p := filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(p), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := unix.Mknod(p, unix.S_IFCHR|0o640, int(unix.Mkdev(240, uint32(i)))); err != nil {
			t.Fatal(err)
		}
	}
	for name, target := range map[string]string{
		"modem-link": "modem1", "snd/loop": ".", "nowhere": "missing", "stdin": "pts/0", "shm/disk": "../disk", "serial/modem": "../modem1",
	} {
		p := filepath.Join(dir, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(p), 0o700), os.Symlink(target, p)); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.WriteFile(filepath.Join(dir, "modem-notes"), []byte("no device"), 0o600); err != nil {
		t.Fatal(err)
	}
	return dir
}

func newOffers(t *testing.T, patterns ...string) *Offers {
	t.Helper()
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "vendor.json"), []byte(gpus), 0o600); err != nil {
		t.Fatal(err)
	}
	o, err := New(patterns, dir)
	if err != nil {
		t.Fatal(err)
	}
	return o
}

func TestListHasTheDevicesThatMatch(t *testing.T) {
	t.Parallel()
	dir := hostDevices(t)
	for _, tt := range []struct {
		patterns []string
		want     string // without the directory
	}{
		{nil, ""},
		{[]string{"/none", "/nowhere"}, ""},
		{[]string{"/modem*", "/modem0"}, "/modem-link /modem0 /modem1"},
		{[]string{"/snd"}, "/snd /snd/by-id /snd/by-id/usb /snd/card"},
		{[]string{"/snd/*"}, "/snd/by-id /snd/by-id/usb /snd/card"},
		{[]string{"/*/*"}, "/serial/modem /snd/by-id /snd/by-id/usb /snd/card"},
		{[]string{"/pts", "/pts/0", "/shm/disk", "/stdin"}, ""},
		{[]string{"vendor.example/gpu=[0-9]*"}, "vendor.example/gpu=0"},
		{[]string{"vendor.example/*=*", "/disk"}, "/disk vendor.example/gpu=0 vendor.example/gpu=secret"},
	} {
		var patterns []string
		for _, p := range tt.patterns {
			if strings.HasPrefix(p, "/") {
				p = dir + p
			}
			patterns = append(patterns, p)
		}
		got := strings.ReplaceAll(strings.Join(newOffers(t, patterns...).List(), " "), dir, "")
		if got != tt.want {
			t.Errorf("%q offers %q, want %q", tt.patterns, got, tt.want)
		}
	}
}

// apply returns the OCI spec of a container with the devices.
func apply(t *testing.T, o *Offers, devices ...*modelv1.Device) (*specs.Spec, error) {
	t.Helper()
	opts, err := o.SpecOpts(devices)
	if err != nil {
		return nil, err
	}
	s := &specs.Spec{Process: &specs.Process{}, Linux: &specs.Linux{Resources: &specs.LinuxResources{}}}
	return s, opts(t.Context(), nil, &containers.Container{}, s)
}

func TestContainerMayUseOnlyItsDevices(t *testing.T) {
	t.Parallel()
	dir := hostDevices(t)
	o := newOffers(t, dir+"/modem*", dir+"/snd", "vendor.example/gpu=0")
	for _, tt := range []struct {
		device *modelv1.Device
		rules  string // TYPE MAJOR:MINOR PERMISSIONS, for each device
		files  string
	}{
		{&modelv1.Device{Source: dir + "/modem0"}, "c 240:0 rwm", dir + "/modem0"},
		{&modelv1.Device{Source: dir + "/modem-link", Target: "/dev/modem", Permissions: "r"}, "c 240:1 r", "/dev/modem"},
		{&modelv1.Device{Source: dir + "/snd", Target: "/dev/snd", Permissions: "rw"}, "c 240:4 rw, c 240:3 rw", "/dev/snd/by-id/usb, /dev/snd/card"},
		{&modelv1.Device{Source: "vendor.example/gpu=0"}, "c 240:1 rw", "/dev/gpu0"},
	} {
		s, err := apply(t, o, tt.device)
		if err != nil {
			t.Errorf("%v: %v", tt.device, err)
			continue
		}
		if got := rules(s); got != tt.rules {
			t.Errorf("%v: rules %q, want %q", tt.device, got, tt.rules)
		}
		if got := files(s); got != tt.files {
			t.Errorf("%v: files %q, want %q", tt.device, got, tt.files)
		}
	}
}

func TestCDIDeviceBringsItsVariables(t *testing.T) {
	t.Parallel()
	s, err := apply(t, newOffers(t, "vendor.example/gpu=*"), &modelv1.Device{Source: "vendor.example/gpu=secret"})
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff([]string{"DRIVER=1", "GPU=secret"}, s.Process.Env); diff != "" {
		t.Errorf("variables (-want +got):\n%s", diff)
	}
}

func TestDeviceThatIsNotOfferedIsRefused(t *testing.T) {
	t.Parallel()
	dir := hostDevices(t)
	o := newOffers(t, dir+"/modem*", dir+"/snd/*", "vendor.example/gpu=0")
	for _, source := range []string{dir + "/disk", dir + "/snd", dir + "/modem*", dir + "/modem-notes", dir + "/snd/../disk", dir, "/dev/null", "vendor.example/gpu=secret", "vendor.example/gpu=*"} {
		if s, err := apply(t, o, &modelv1.Device{Source: source}); err == nil || !strings.Contains(err.Error(), "does not offer device "+source) {
			t.Errorf("%s: %v, %v; want a refusal", source, s, err)
		}
	}
	if _, err := New([]string{"/dev/fuse", "fuse"}); err == nil {
		t.Error("New accepts an invalid pattern")
	}
}

func TestDirectoryWithOnlyLinksIsRefused(t *testing.T) {
	t.Parallel()
	dir := hostDevices(t)
	o := newOffers(t, dir+"/serial")
	if s, err := apply(t, o, &modelv1.Device{Source: dir + "/serial"}); err == nil || !strings.Contains(err.Error(), "only links to them; name a single device") {
		t.Errorf("%v, %v; want a refusal", s, err)
	}
	s, err := apply(t, o, &modelv1.Device{Source: dir + "/serial/modem"})
	if err != nil {
		t.Fatal(err)
	}
	if got := rules(s); got != "c 240:1 rwm" {
		t.Errorf("the device of a link has the rules %q, want c 240:1 rwm", got)
	}
}

func TestCheckUnchangedFindsOtherDevices(t *testing.T) {
	t.Parallel()
	dir := hostDevices(t)
	link := dir + "/serial/modem"
	devices := []*modelv1.Device{{Source: link}, {Source: "vendor.example/gpu=0"}}
	o := newOffers(t, dir+"/serial/*", "vendor.example/gpu=*")
	s, err := apply(t, o, devices...)
	if err != nil {
		t.Fatal(err)
	}
	if err := o.CheckUnchanged(t.Context(), devices, s); err != nil {
		t.Errorf("without a change: %v", err)
	}
	if err := newOffers(t, dir+"/serial/*").CheckUnchanged(t.Context(), devices, s); err == nil || !strings.Contains(err.Error(), "does not offer device vendor.example/gpu=0") {
		t.Errorf("after the end of an offer: %v, want an error", err)
	}
	if err := errors.Join(os.Remove(link), os.Symlink("../modem0", link)); err != nil {
		t.Fatal(err)
	}
	if err := o.CheckUnchanged(t.Context(), devices, s); err == nil || !strings.Contains(err.Error(), "have changed") {
		t.Errorf("the path leads to another device: %v, want an error", err)
	}
	if err := newOffers(t).CheckUnchanged(t.Context(), nil, &specs.Spec{}); err != nil {
		t.Errorf("without devices: %v", err)
	}
}

func TestInvalidCDIFileHidesOnlyItsOwnDevices(t *testing.T) {
	t.Parallel()
	const edits = `"containerEdits": {"env": ["A=1"]}`
	dir := t.TempDir()
	for name, text := range map[string]string{
		"good.json":   gpus,
		"vendor.json": `{"cdiVersion": "0.6.0", "kind": "v/gpu", "devices": [{"name": "0", ` + edits + `}]}`,
		"class.json":  `{"cdiVersion": "0.6.0", "kind": "vendor.example/c", "devices": [{"name": "0", ` + edits + `}]}`,
		"kind.json":   `{"cdiVersion": "0.6.0", "kind": "-/gpu", "devices": [{"name": "0", ` + edits + `}]}`,
		"null.json":   `{"cdiVersion": "0.6.0", "kind": "vendor.example/null", "devices": [{"name": "0", "containerEdits": {"mounts": [null]}}]}`,
		"dot.yaml":    "cdiVersion: 0.6.0\nkind: vendor.example/net.card\ndevices: [{name: '0', containerEdits: {env: [A=1]}}]\n",
		"text.yaml":   "text",
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	o, err := New([]string{"*/*=*"}, dir)
	if err != nil {
		t.Fatal(err)
	}
	if got := strings.Join(o.List(), " "); got != "v/gpu=0 vendor.example/c=0 vendor.example/gpu=0 vendor.example/gpu=secret vendor.example/net.card=0" {
		t.Errorf("the node offers %q, want the devices of the valid files", got)
	}
}

func rules(s *specs.Spec) string {
	var out []string
	for _, d := range s.Linux.Resources.Devices {
		if !d.Allow {
			out = append(out, "denied")
		}
		out = append(out, fmt.Sprintf("%s %d:%d %s", d.Type, *d.Major, *d.Minor, d.Access))
	}
	return strings.Join(out, ", ")
}

func files(s *specs.Spec) string {
	var out []string
	for _, d := range s.Linux.Devices {
		out = append(out, d.Path)
	}
	slices.Sort(out)
	return strings.Join(out, ", ")
}
