package placeholder

import (
	"errors"
	"maps"
	"runtime"
	"strings"
	"testing"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func expanded(t *testing.T, text string) (string, error) {
	t.Helper()
	s := Task{
		ID: id.MustParse("0000000000000000000000001"), Slot: 3, ServiceName: "web",
		ServiceLabels: map[string]string{"tier": "front"}, NodeHostname: "h1",
		Template: &modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{Hostname: text}},
	}
	got, err := Expand(s)
	if s.Template.Container.Hostname != text {
		t.Errorf("the spec's own template was changed to %q", s.Template.Container.Hostname)
	}
	return got.GetContainer().GetHostname(), err
}

func TestExpand(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		"plain": "plain",
		"{{.Service.Name}}-{{.Task.Slot}}.{{.Node.Hostname}}":                      "web-3.h1",
		`{{index .Service.Labels "tier"}}`:                                         "front",
		"{{.Service.Labels.tier}}":                                                 "front",
		"{{.Node.Platform.OS}}-{{.Node.Platform.Architecture}}":                    runtime.GOOS + "-" + runtime.GOARCH,
		`{{if eq .Task.Slot "1"}}primary{{else if eq .Task.Slot "3"}}third{{end}}`: "third",
		`{{with index .Service.Labels "tier"}}{{.}}{{else}}none{{end}}`:            "front",
		`{{with index .Service.Labels "zone"}}{{.}}{{else}}none{{end}}`:            "none",
		"{{.Task.Name}}": "web.3.0000000000000000000000001",
	} {
		if got, err := expanded(t, text); err != nil || got != want {
			t.Errorf("%s: %q, %v; want %q", text, got, err, want)
		}
	}
}

func TestVolumesHavePlaceholdersInOptionsAndLabels(t *testing.T) {
	t.Parallel()
	mount := &modelv1.Mount{Type: modelv1.MountType_MOUNT_TYPE_VOLUME, Source: "data", Target: "/data",
		VolumeOptions: map[string]string{"type": "nfs", "device": ":/export/{{.Task.Slot}}", "o": "addr=192.0.2.1", "pin": "{{true}}"},
		VolumeLabels:  map[string]string{"service": "{{.Service.Name}}"}}
	s := Task{Slot: 3, ServiceName: "web", Template: &modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{Mounts: []*modelv1.Mount{mount}}}}
	got, err := Expand(s)
	if err != nil {
		t.Fatal(err)
	}
	options, labels := got.GetContainer().GetMounts()[0].GetVolumeOptions(), got.GetContainer().GetMounts()[0].GetVolumeLabels()
	if want := map[string]string{"type": "nfs", "device": ":/export/3", "o": "addr=192.0.2.1", "pin": "{{true}}"}; !maps.Equal(options, want) || labels["service"] != "web" {
		t.Errorf("options %v and labels %v, want %v and the name of the service", options, labels, want)
	}
	if mount.GetVolumeLabels()["service"] != "{{.Service.Name}}" {
		t.Errorf("the spec's own template was changed to %v", mount)
	}
}

func TestInvalidPlaceholderIsRejected(t *testing.T) {
	t.Parallel()
	for _, text := range []string{
		"{{.Secret}}", "{{", "{{range 1000000000}}x{{end}}", `{{printf "%999999d" 1}}`, "{{.Service.Labels.none}}",
		"{{if 1}}{{range 1}}{{end}}{{end}}", "{{with 0}}{{else}}{{range 1}}{{end}}{{end}}", `{{define "a"}}{{end}}{{if 1}}{{template "a"}}{{end}}`,
		strings.Repeat("{{if 1}}", 5001) + strings.Repeat("{{end}}", 5001),
	} {
		if got, err := expanded(t, text); !errors.Is(err, taskstate.ErrRejected) {
			t.Errorf("%s: %.20q, %v; want a rejection", text, got, err)
		}
	}
}

// TestTheMemoryOfAPlaceholderIsLimited uses values that grow without being written.
func TestTheMemoryOfAPlaceholderIsLimited(t *testing.T) {
	t.Parallel()
	double := `{{$x := "hunter2"}}` + strings.Repeat(`{{$x = printf "%s%s" $x $x}}`, 40)
	repeat := `{{$x := printf "%900d" 1}}{{$x = printf "` + strings.Repeat("%[1]s", 800) + `" $x}}`
	for _, text := range []string{double, repeat, "{{if 1}}" + double + "{{end}}", `{{with printf "%900d" 1}}` + strings.Repeat("{{.}}", 80) + "{{end}}", `{{$x := printf "%*d" 1000000 1}}`} {
		if got, err := expanded(t, text); !errors.Is(err, taskstate.ErrRejected) || !strings.Contains(err.Error(), "expands to more than 65536 bytes") {
			t.Errorf("%.60s: %.20q, %v; want a rejection", text, got, err)
		}
	}
	if got, err := expanded(t, `{{$x := .Task.Slot}}{{printf "%[1]s-%[1]s-%03d" $x 7}}`); err != nil || got != "3-3-007" {
		t.Errorf("a variable and a repeated argument: %q, %v", got, err)
	}
}

func TestExpandErrorNamesVariableButNotValue(t *testing.T) {
	t.Parallel()
	for value, want := range map[string]string{
		"hunter2{{x":                "invalid template",
		"{{hunter2}}":               "invalid template",
		"{{.hunter2}}":              "invalid template",
		`{{index "hunter2" 99}}`:    "invalid template",
		"{{range 2}}hunter2{{end}}": "invalid template: range is not supported",
		"{{if 0}}hunter2{{else}}{{.Task.Sot}}{{end}}": "unknown placeholder .Task.Sot",
		`{{printf "%99999d" 1}}hunter2`:               "expands to more than 65536 bytes",
		"hunter2{{.Task.ID}}{{.Service.Image}}":       "unknown placeholder .Service.Image",
		"hunter2{{.Service.Labels.none}}":             "unknown placeholder .Service.Labels.none",
	} {
		for field, c := range map[string]*modelv1.ContainerSpec{
			"env DB_PASSWORD": {Env: []string{"DB_PASSWORD=" + value}},
			"env":             {Env: []string{value}},
			"mount source":    {Mounts: []*modelv1.Mount{{Source: value}}},
			"mount target":    {Mounts: []*modelv1.Mount{{Target: value}}},
			"volume-opt o":    {Mounts: []*modelv1.Mount{{VolumeOptions: map[string]string{"o": value}}}},
			"volume-label a":  {Mounts: []*modelv1.Mount{{VolumeLabels: map[string]string{"a": value}}}},
		} {
			_, err := Expand(Task{Template: &modelv1.TaskTemplate{Container: c}})
			if !errors.Is(err, taskstate.ErrRejected) || !strings.HasPrefix(err.Error(), field+": "+want) || strings.Contains(err.Error(), "hunter2") {
				t.Errorf("%s, %s: %v; want %q without the value", field, value, err, want)
			}
		}
	}
}
