package dockerapi

import (
	"testing"

	"github.com/moby/moby/api/types/container"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/taskstate"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func serviceWithProbe() *controlv1.ServiceView {
	check := &modelv1.HealthCheck{Probe: &modelv1.HealthProbe{Port: 80, HttpPath: "/up"}, Retries: 5}
	return &controlv1.ServiceView{
		Template: &modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{Health: check}}, Service: &modelv1.Service{Spec: &modelv1.ServiceSpec{Name: "web"}},
	}
}

func TestAnUpdateKeepsTheProbeUnlessItSetsAnotherCheck(t *testing.T) {
	t.Parallel()
	v := serviceWithProbe()
	stored := v.GetTemplate().GetContainer().GetHealth()
	for check, want := range map[*container.HealthConfig]*modelv1.HealthCheck{
		nil:                           stored,
		healthToDocker(stored):        stored,
		{}:                            {Probe: stored.GetProbe()},
		{Retries: 7}:                  {Probe: stored.GetProbe(), Retries: 7},
		{Test: []string{"NONE"}}:      {Test: []string{"NONE"}},
		{Test: []string{"CMD", "up"}}: {Test: []string{"CMD", "up"}},
	} {
		sent := storedSpec(v, v.GetTemplate(), false)
		sent.TaskTemplate.ContainerSpec.Image, sent.TaskTemplate.ContainerSpec.Healthcheck = "web:2", check
		if got := updateWith(t, v, sent).GetTemplate().GetContainer().GetHealth(); !proto.Equal(got, want) {
			t.Errorf("%+v: got %v, want %v", check, got, want)
		}
	}
}

func TestDiscoveryShowsTheHealthOfAProbeButNotItsPath(t *testing.T) {
	t.Parallel()
	v := serviceWithProbe()
	v.Template = clusterspec.DiscoveredTemplate(v.GetTemplate())
	got := healthOf(&modelv1.Task{Status: &modelv1.TaskStatus{State: taskstate.Running}}, v)
	if probe := v.GetTemplate().GetContainer().GetHealth().GetProbe(); got != container.Healthy || proto.Size(probe) > 0 {
		t.Errorf("got %s with the probe %v, want healthy with an empty one", got, probe)
	}
}
