package spec

import (
	"slices"

	"github.com/urfave/cli/v2"
	"google.golang.org/protobuf/proto"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func healthFlags() []cli.Flag {
	return []cli.Flag{
		text("health-cmd", "check the health of each container with `COMMAND`, a line for the container's shell (default: the check of the image)"),
		text("health-interval", "check the health every `TIME` (default: 30s)"),
		text("health-timeout", "end a health check after `TIME`; it has then failed (default: 30s)"),
		text("health-retries", "replace the task after `NUMBER` failed health checks in a row (default: 3)"),
		text("health-start-period", "do not count failed health checks for `TIME` after the start"),
		text("health-start-interval", "check the health every `TIME` until the container is healthy (default: 5s)"),
		&cli.BoolFlag{Name: "no-healthcheck", Usage: "do not check the health, even if the image has a health check"},
	}
}

// healthValues are the flags that set a value of the health check.
var healthValues = []string{"health-cmd", "health-interval", "health-timeout", "health-retries", "health-start-period", "health-start-interval"}

// health returns the health check after the flags have changed h, which may be nil. As in Docker,
// a value turns the check on again after --no-healthcheck, and an empty command means that of the
// image.
func (p *parser) health(h *modelv1.HealthCheck) *modelv1.HealthCheck {
	if p.f.Bool("no-healthcheck") {
		p.check(!p.any(healthValues...), "--no-healthcheck: cannot be used with the other flags for health checks")
		return &modelv1.HealthCheck{Test: []string{"NONE"}}
	}
	if !p.any(healthValues...) {
		return h
	}
	next := &modelv1.HealthCheck{}
	proto.Merge(next, h)
	if p.f.IsSet("health-cmd") || slices.Equal(next.GetTest(), []string{"NONE"}) {
		next.Test = nil
	}
	if line := p.f.String("health-cmd"); line != "" {
		next.Test = []string{"CMD-SHELL", line}
	}
	if p.f.IsSet("health-retries") {
		next.Retries = uint32(p.between("health-retries", 0, 1<<20)) //nolint:gosec // the range is checked
	}
	set(p, &next.Interval, "health-interval", p.duration)
	set(p, &next.Timeout, "health-timeout", p.duration)
	set(p, &next.StartPeriod, "health-start-period", p.duration)
	set(p, &next.StartInterval, "health-start-interval", p.duration)
	return next
}
