package exectest

import (
	"context"

	"github.com/skep-project/skep/agent/exec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// check returns the container's health check. The images of a fake host have none.
func (c *container) check() *modelv1.HealthCheck {
	return exec.CompleteHealthCheck(c.spec.Template.GetContainer().GetHealth(), nil, nil)
}

func (c *controller) Health(context.Context) (exec.Health, error) {
	found, _, _, err := c.find()
	if err != nil {
		return exec.Health{}, err
	}
	c.host.mu.Lock()
	defer c.host.mu.Unlock()
	if found == nil {
		return exec.Health{}, exec.ErrGone
	}
	return exec.Health{Check: found.check(), StartedAt: found.since, State: found.health}, nil
}

func (c *controller) SaveHealth(_ context.Context, s exec.HealthState) error {
	found, _, _, err := c.find()
	if err != nil {
		return err
	}
	c.host.mu.Lock()
	defer c.host.mu.Unlock()
	if found == nil || !found.running {
		return exec.ErrGone
	}
	found.health = s
	return nil
}

// StartCheckHelper never has a helper, so the fake runtime runs each check with Exec.
func (c *controller) StartCheckHelper(context.Context) (exec.CheckHelper, error) {
	return nil, exec.ErrNoHelper
}
