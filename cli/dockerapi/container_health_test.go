package dockerapi_test

import (
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/container"

	"github.com/skep-project/skep/cli/clitest"
	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// TestAContainerHasOneStateOfHealth sends the requests of netdata, which finds all containers by the four states.
func TestAContainerHasOneStateOfHealth(t *testing.T) {
	t.Parallel()
	const own, image, off = "--health-cmd true", "", "--no-healthcheck"
	for name, tt := range map[string]struct {
		flags, program string
		failure        *string // the error with which the task ends
		want           container.HealthStatus
		text           string // the end of the status in a list
	}{
		"starts":                        {own, "hang", nil, container.Starting, " (health: starting)"},
		"starts with the image's check": {image, "hang", nil, container.Starting, " (health: starting)"},
		"starts without a check":        {off, "hang", nil, container.NoHealthcheck, " seconds"},
		"runs":                          {own, "serve", nil, container.Healthy, " (healthy)"},
		"runs without a check":          {off, "serve", nil, container.NoHealthcheck, " seconds"},
		"runs, and only the node knows": {image, "serve", nil, container.NoHealthcheck, " seconds"},
		"has failed the image's check":  {image, "serve", new("unhealthy: no answer"), container.Unhealthy, " ago"},
		"has ended":                     {own, "serve", new(""), container.Unhealthy, " ago"},
		"has ended without a check":     {image, "serve", new(""), container.NoHealthcheck, " ago"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			inSwarm(t, func(s *clitest.Swarm) {
				s.Ctl("service create --detach --restart-condition none --name ping " + tt.flags + " alpine " + tt.program)
				time.Sleep(10 * time.Second)
				if tt.failure != nil {
					s.EndTask(s.RunningTask("ping.1"), &modelv1.TaskStatus{State: taskstate.Failed, ExitCode: new(int32(137)), Error: *tt.failure})
				}
				c := newClient(s)
				for _, state := range []container.HealthStatus{container.Starting, container.Healthy, container.Unhealthy, container.NoHealthcheck} {
					var got []container.Summary
					c.send("GET", "/containers/json?all=1&filters="+escape(`{"health":["`+string(state)+`"]}`), "", &got)
					if len(got) == 1 != (state == tt.want) || len(got) == 1 && !strings.HasSuffix(got[0].Status, tt.text) {
						s.Errorf("health=%s: %+v, want the container only for %s, with %q", state, got, tt.want, tt.text)
					}
				}
				var got container.InspectResponse
				c.send("GET", "/containers/ping.1/json", "", &got)
				if h := got.State.Health; h == nil != (tt.want == container.NoHealthcheck) || h != nil && (h.Status != tt.want || h.Log == nil) {
					s.Errorf("inspect shows %+v, want %s", h, tt.want)
				}
			})
		})
	}
}
