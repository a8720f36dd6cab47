package dockerapi_test

import (
	"strings"
	"testing"

	"github.com/moby/moby/api/types/container"

	clitest "github.com/skep-project/skep/cli/faketest"
	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// TestAContainerHasOneStateOfHealth sends the requests of netdata, which finds all containers by the four states.
func TestAContainerHasOneStateOfHealth(t *testing.T) {
	t.Parallel()
	own, off := &modelv1.HealthCheck{Test: []string{"CMD", "true"}}, &modelv1.HealthCheck{Test: []string{"NONE"}}
	starting, running := &modelv1.TaskStatus{State: taskstate.Starting}, &modelv1.TaskStatus{State: taskstate.Running}
	failed := func(reason string) *modelv1.TaskStatus {
		return &modelv1.TaskStatus{State: taskstate.Failed, ExitCode: new(int32(137)), Error: reason}
	}
	for name, tt := range map[string]struct {
		check  *modelv1.HealthCheck
		status *modelv1.TaskStatus
		want   container.HealthStatus
		text   string // the end of the status in a list
	}{
		"starts":                        {own, starting, container.Starting, " (health: starting)"},
		"starts with the image's check": {nil, starting, container.Starting, " (health: starting)"},
		"starts without a check":        {off, starting, container.NoHealthcheck, " years"},
		"runs":                          {own, running, container.Healthy, " (healthy)"},
		"runs without a check":          {off, running, container.NoHealthcheck, " years"},
		"runs, and only the node knows": {nil, running, container.NoHealthcheck, " years"},
		"has failed the image's check":  {nil, failed("unhealthy: no answer"), container.Unhealthy, " ago"},
		"has ended":                     {own, failed(""), container.Unhealthy, " ago"},
		"has ended without a check":     {nil, failed(""), container.NoHealthcheck, " ago"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := clitest.ThreeManagers().AddPing()
			s.Tasks = s.Tasks[:1]
			s.Tasks[0].Task.Status, s.Services[0].Template.Container.Health = &modelv1.TaskStatus{
				State: tt.status.GetState(), ExitCode: tt.status.ExitCode, Error: tt.status.GetError(), At: 1,
			}, tt.check
			c := newClient(t, s)
			for _, state := range []container.HealthStatus{container.Starting, container.Healthy, container.Unhealthy, container.NoHealthcheck} {
				var got []container.Summary
				c.send("GET", "/containers/json?all=1&filters="+escape(`{"health":["`+string(state)+`"]}`), "", &got)
				if len(got) == 1 != (state == tt.want) || len(got) == 1 && !strings.HasSuffix(got[0].Status, tt.text) {
					t.Errorf("health=%s: %+v, want the container only for %s, with %q", state, got, tt.want, tt.text)
				}
			}
			var got container.InspectResponse
			c.send("GET", "/containers/ping.1/json", "", &got)
			if h := got.State.Health; h == nil != (tt.want == container.NoHealthcheck) || h != nil && (h.Status != tt.want || h.Log == nil) {
				t.Errorf("inspect shows %+v, want %s", h, tt.want)
			}
		})
	}
}
