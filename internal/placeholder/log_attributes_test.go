package placeholder

import (
	"errors"
	"maps"
	"strings"
	"testing"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestTheTagOfTheOutputHasTheValuesOfTheTask(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		"":                                  "",
		"shop":                              "shop",
		"{{.ImageName}}/{{.Name}}/{{.ID}}":  "nginx:1/web.3.0000000000000000000000001/000000000000",
		"{{.Service.Name}}-{{.Task.Slot}}":  "web-3",
		`{{index .Service.Labels "tier"}}`:  "front",
		"{{.FullID}} on {{.Node.Hostname}}": "0000000000000000000000001 on h1",
	} {
		s := Task{
			ID: id.MustParse("0000000000000000000000001"), Slot: 3, ServiceName: "web", ServiceLabels: map[string]string{"tier": "front"}, NodeHostname: "h1",
			Template: &modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{Image: "nginx:1"}, LogDriver: &modelv1.LogDriver{Tag: text}},
		}
		if got, _, err := LogAttributes(s); err != nil || got != want {
			t.Errorf("tag %q: %q, %v; want %q", text, got, err, want)
		}
	}
	_, err := Expand(Task{Template: &modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{}, LogDriver: &modelv1.LogDriver{Tag: "{{.Service.Image}}"}}})
	if want := `log option tag "{{.Service.Image}}": unknown placeholder .Service.Image`; !errors.Is(err, taskstate.ErrRejected) || !strings.Contains(err.Error(), want) {
		t.Errorf("a template with an unknown placeholder: %v, want a rejection with %s", err, want)
	}
}

func TestTheLogDriverSelectsLabels(t *testing.T) {
	t.Parallel()
	s := Task{ServiceName: "web", ServiceLabels: map[string]string{"owner": "ops"}, Template: &modelv1.TaskTemplate{
		Container: &modelv1.ContainerSpec{Labels: map[string]string{"tier": "front", "other": "x"}},
		LogDriver: &modelv1.LogDriver{Labels: []string{"tier", "owner", "com.docker.swarm.service.name"}},
	}}
	_, got, err := LogAttributes(s)
	if want := map[string]string{"tier": "front", "com.docker.swarm.service.name": "web"}; err != nil || !maps.Equal(got, want) {
		t.Errorf("labels %v, %v; want %v", got, err, want)
	}
}
