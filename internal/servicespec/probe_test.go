package servicespec

import (
	"fmt"
	"strings"
	"testing"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestAnInvalidProbeIsRefused(t *testing.T) {
	t.Parallel()
	for want, check := range map[string]*modelv1.HealthCheck{
		"port 0":        {Probe: &modelv1.HealthProbe{}},
		"port 65616":    {Probe: &modelv1.HealthProbe{Port: 65616}},
		`path "up"`:     {Probe: &modelv1.HealthProbe{Port: 80, HttpPath: "up"}},
		`path "/\r\nA"`: {Probe: &modelv1.HealthProbe{Port: 80, HttpPath: "/\r\nA"}},
		"action 7":      {Action: 7},
		"needs a check": {Action: modelv1.HealthAction_HEALTH_ACTION_WITHDRAW, Test: []string{"NONE"}},
		"not both":      {Probe: &modelv1.HealthProbe{Port: 80}, Test: []string{"NONE"}},
	} {
		var f findings
		f.health(check)
		if got := fmt.Sprint(f.Err("service")); !strings.Contains(got, want) {
			t.Errorf("%v: got %s, want %s", check, got, want)
		}
	}
}

func TestTheTasksOfAJobCannotBeWithdrawn(t *testing.T) {
	t.Parallel()
	for spec, refused := range map[*modelv1.ServiceSpec]bool{
		{Name: "web"}: false,
		{Name: "job", Mode: &modelv1.ServiceSpec_GlobalJob{GlobalJob: &modelv1.GlobalJob{}}}: true,
	} {
		check := &modelv1.HealthCheck{Action: modelv1.HealthAction_HEALTH_ACTION_WITHDRAW}
		_, _, err := Complete(spec, &modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{Image: "alpine", Health: check}})
		if got := strings.Contains(fmt.Sprint(err), "cannot be withdrawn"); got != refused {
			t.Errorf("%s: got %v, want a refusal: %t", spec.GetName(), err, refused)
		}
	}
}
