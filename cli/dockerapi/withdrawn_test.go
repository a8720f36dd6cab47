package dockerapi

import (
	"testing"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/events"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-project/skep/internal/containerspec"
	"github.com/skep-project/skep/internal/taskstate"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestAnUpdateKeepsTheHealthActionUnlessItTurnsTheCheckOff(t *testing.T) {
	t.Parallel()
	v := serviceWithProbe()
	v.Template.Container.Health = &modelv1.HealthCheck{Test: []string{"CMD", "up"}, Action: modelv1.HealthAction_HEALTH_ACTION_WITHDRAW}
	for check, want := range map[*container.HealthConfig]bool{
		nil: true, {Retries: 7}: true, {Test: []string{"CMD", "other"}}: true, {Test: []string{"NONE"}}: false,
	} {
		sent := storedSpec(v, v.GetTemplate(), false)
		sent.TaskTemplate.ContainerSpec.Image, sent.TaskTemplate.ContainerSpec.Healthcheck = "web:2", check
		if got := updateWith(t, v, sent).GetTemplate().GetContainer().GetHealth(); containerspec.Withdraws(got) != want {
			t.Errorf("%+v: got %v, want the action: %t", check, got, want)
		}
	}
}

func TestAnUpdateKeepsAServiceWithoutTheHelperForChecks(t *testing.T) {
	t.Parallel()
	v := serviceWithProbe()
	v.Template.Container.Health = &modelv1.HealthCheck{Test: []string{"CMD", "up"}, NoHelper: true}
	for _, check := range []*container.HealthConfig{nil, {Retries: 7}, {Test: []string{"CMD", "other"}}} {
		sent := storedSpec(v, v.GetTemplate(), false)
		sent.TaskTemplate.ContainerSpec.Image, sent.TaskTemplate.ContainerSpec.Healthcheck = "web:2", check
		if got := updateWith(t, v, sent).GetTemplate().GetContainer().GetHealth(); !got.GetNoHelper() {
			t.Errorf("%+v: got %v, want no_helper", check, got)
		}
	}
}

func TestProxiesSeeAWithdrawnTaskAsStartingAndItsContainerAsUnhealthy(t *testing.T) {
	t.Parallel()
	task := &modelv1.Task{Status: &modelv1.TaskStatus{State: taskstate.Running, Readiness: &modelv1.Readiness{Sequence: 1, Withdrawn: true}}}
	state, health := dockerTaskStatus(&controlv1.TaskView{Task: task}, nil).State, healthOf(task, serviceWithProbe())
	if state != swarm.TaskStateStarting || health != container.Unhealthy {
		t.Errorf("the task is %s and its container %s, want starting and unhealthy", state, health)
	}
}

func TestTheFilterHealthStatusMatchesBothChangesOfHealth(t *testing.T) {
	t.Parallel()
	for value, want := range map[string]bool{"health_status": true, "health_status: healthy": true, "health_status: unhealthy": false, "health": false} {
		if got := (filters{"event": {value}}).matchEvent(events.Message{Action: events.ActionHealthStatusHealthy}); got != want {
			t.Errorf("event=%s: got %t, want %t", value, got, want)
		}
	}
}

func TestProxiesSeeAKeptTaskAsRunningOnlyIfItsServiceHasNoOther(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		reason string
		others uint64
		want   swarm.TaskState
	}{
		{"", 2, swarm.TaskStateRunning}, // the node is silent, but not down yet
		{"volume db is on dev02, which is down", 2, swarm.TaskStateStarting},
		{"volume db is on dev02, which is down", 0, swarm.TaskStateRunning},
	} {
		task := &modelv1.Task{Desired: taskstate.Running, Reason: tt.reason, Status: &modelv1.TaskStatus{State: taskstate.Running}}
		if got := dockerTaskStatus(&controlv1.TaskView{Task: task, UnknownSince: 1}, &controlv1.ServiceView{Running: tt.others}).State; got != tt.want {
			t.Errorf("reason %q, %d other tasks: got %s, want %s", tt.reason, tt.others, got, tt.want)
		}
	}
}
