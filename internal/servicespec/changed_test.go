package servicespec

import (
	"strings"
	"testing"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestChangedSettingsAreNamedWithoutTheirValues(t *testing.T) {
	old := &modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{Image: "web:1", Env: []string{"A=1", "B=hunter2", "C=3"}}}
	for want, next := range map[string]*modelv1.TaskTemplate{
		"":                       {Container: &modelv1.ContainerSpec{Image: "web:2", Env: []string{"C=3", "A=1", "B=hunter2"}}},
		"variable B, variable C": {Container: &modelv1.ContainerSpec{Env: []string{"A=1", "B=other"}}},
		"read only, health check, limits": {
			Container: &modelv1.ContainerSpec{Env: old.GetContainer().GetEnv(), Health: &modelv1.HealthCheck{}, ReadOnly: true}, Limits: &modelv1.Limits{Pids: 5},
		},
		ForcedRestart: {Container: old.GetContainer(), Force: 1},
	} {
		got := ChangedInTemplate(old, next)
		if strings.Join(got, ", ") != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
	spec := &modelv1.ServiceSpec{Name: "other", Ports: []*modelv1.PublishedPort{{Published: 80}}}
	if got := strings.Join(ChangedInSpec(nil, spec), ", "); got != "ports" {
		t.Errorf("got %q, want ports", got)
	}
}
