package dockerapi

import (
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/events"

	"github.com/skep-project/skep/internal/phrase"
	"github.com/skep-project/skep/internal/taskstate"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// healthOf returns the health of a task's container. It follows from the state, because a task runs only while it is healthy or withdrawn.
// As in Docker, a container with a check is unhealthy after its end. The template does not show whether the image has a check,
// so such a check is visible only while the task starts and after it has failed.
func healthOf(t *modelv1.Task, svc *controlv1.ServiceView) container.HealthStatus {
	check := templateOf(t, svc).GetContainer().GetHealth()
	test := check.GetTest()
	switch status := t.GetStatus(); {
	case len(test) > 0 && test[0] == "NONE":
		return container.NoHealthcheck
	case taskstate.IsWithdrawn(status):
		return container.Unhealthy
	case status.GetState() == taskstate.Starting:
		return container.Starting
	case status.GetState() == taskstate.Running && status.GetReadiness() != nil: // only a check reports it
		return container.Healthy
	case len(test) == 0 && check.GetProbe() == nil && !phrase.Unhealthy.Begins(status.GetError()):
		return container.NoHealthcheck
	case status.GetState() == taskstate.Running:
		return container.Healthy
	}
	return container.Unhealthy
}

// healthNotes end the status of a running container in a list.
var healthNotes = map[container.HealthStatus]string{container.Starting: " (health: starting)", container.Healthy: " (healthy)"}

// inspectHealth returns the health for "docker inspect", or nil without a check. The results of single checks are not kept.
func inspectHealth(status container.HealthStatus) *container.Health {
	if status == container.NoHealthcheck {
		return nil
	}
	return &container.Health{Status: status, Log: []*container.HealthcheckResult{}}
}

// healthActions has Docker's events for those of a task's readiness. Proxies read the containers again after them.
var healthActions = map[string]events.Action{"withdrawn": events.ActionHealthStatusUnhealthy, "returned": events.ActionHealthStatusHealthy}
