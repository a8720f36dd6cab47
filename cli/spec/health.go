package spec

import (
	"fmt"
	"slices"

	"github.com/urfave/cli/v2"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/containerspec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func healthFlags() []cli.Flag {
	return []cli.Flag{
		text("health-cmd", "check the health of each container with `COMMAND`, a line for the container's shell (default: the check of the image)"),
		text("health-http", "check the health with a GET request to `PORT/PATH` in each container, such as 8080/healthz; a status of 200 to 399 is healthy"),
		text("health-tcp", "check the health with a connection to `PORT` in each container"),
		&cli.BoolFlag{Name: "health-allow-loopback", Usage: "let updates succeed after which the port of --health-http or --health-tcp answers only on loopback"},
		text("health-action", "`ACTION` for a task that fails its health check: restart, or withdraw to keep it running without connections until it passes (default: restart)"),
		text("health-interval", "check the health every `TIME` (default: 30s)"),
		text("health-timeout", "end a health check after `TIME`; it has then failed (default: 30s)"),
		text("health-retries", "restart or withdraw the task after `NUMBER` failed health checks in a row (default: 3)"),
		text("health-start-period", "do not count failed health checks for `TIME` after the start"),
		text("health-start-interval", "check the health at least every `TIME` until the container is healthy (default: 5s)"),
		&cli.BoolFlag{Name: "no-health-helper", Usage: "start the command of each health check through the container runtime, which costs more CPU time, instead of keeping a helper process in the container"},
		&cli.BoolFlag{Name: "no-healthcheck", Usage: "do not check the health, even if the image has a health check"},
	}
}

// healthValues are the flags that set a value of the health check.
var healthValues = []string{
	"health-cmd", "health-http", "health-tcp", "health-allow-loopback", "health-interval", "health-timeout", "health-retries",
	"health-start-period", "health-start-interval", "health-action",
}

// health returns the health check after the flags have changed h, which may be nil. --no-health-helper is independent of the
// other flags: it does not turn a check on, and it stays while the check is off.
func (p *parser) health(h *modelv1.HealthCheck) *modelv1.HealthCheck {
	noHelper := h.GetNoHelper()
	set(p, &noHelper, "no-health-helper", p.f.Bool)
	checked := p.healthCheck(h)
	if checked.GetNoHelper() == noHelper {
		return checked
	}
	next := &modelv1.HealthCheck{}
	proto.Merge(next, checked)
	if next.NoHelper = noHelper; proto.Size(next) == 0 {
		return nil
	}
	return next
}

// healthCheck applies the other flags. As in Docker, a value turns the check on again after --no-healthcheck, and an empty
// command or probe means that of the image.
func (p *parser) healthCheck(h *modelv1.HealthCheck) *modelv1.HealthCheck {
	if p.f.Bool("no-healthcheck") {
		p.check(!p.any(healthValues...), "--no-healthcheck: cannot be used with the other flags for health checks")
		return &modelv1.HealthCheck{Test: []string{"NONE"}}
	}
	if !p.any(healthValues...) {
		return h
	}
	next := &modelv1.HealthCheck{}
	proto.Merge(next, h)
	if p.any("health-cmd", "health-http", "health-tcp") || slices.Equal(next.GetTest(), []string{"NONE"}) {
		next.Test, next.Probe = p.testOrProbe()
	}
	p.allowLoopback(next.GetProbe(), h.GetProbe())
	if p.f.IsSet("health-retries") {
		next.Retries = uint32(p.between("health-retries", 0, 1<<20)) //nolint:gosec // the range is checked
	}
	set(p, &next.Action, "health-action", p.healthAction)
	set(p, &next.Interval, "health-interval", p.duration)
	set(p, &next.Timeout, "health-timeout", p.duration)
	set(p, &next.StartPeriod, "health-start-period", p.duration)
	set(p, &next.StartInterval, "health-start-interval", p.duration)
	return next
}

// healthAction returns the action in a flag. An empty text means the default.
func (p *parser) healthAction(name string) modelv1.HealthAction {
	text := p.f.String(name)
	action, known := containerspec.HealthActions()[text]
	p.check(known || text == "", fmt.Sprintf("--%s %q: want restart or withdraw", name, text))
	return action
}

// allowLoopback applies --health-allow-loopback to a probe, which may be nil. Without the flag, the probe keeps the setting
// of the old one if it has the same port.
func (p *parser) allowLoopback(probe, old *modelv1.HealthProbe) {
	const flag = "health-allow-loopback"
	switch {
	case probe == nil:
		p.check(!p.f.IsSet(flag), "--"+flag+": the service needs --health-http or --health-tcp")
	case p.f.IsSet(flag):
		probe.AllowLoopback = p.f.Bool(flag)
	default:
		probe.AllowLoopback = old.GetAllowLoopback() && old.GetPort() == probe.GetPort()
	}
}

// testOrProbe returns the command or the probe in the flags. Both are nil for the check of the image.
func (p *parser) testOrProbe() (test []string, probe *modelv1.HealthProbe) {
	var err error
	given := 0
	if line := p.f.String("health-cmd"); line != "" {
		given++
		test = []string{"CMD-SHELL", line}
	}
	if target := p.f.String("health-http"); target != "" {
		given++
		probe, err = containerspec.ParseHTTPProbe(target)
		p.check(err == nil, fmt.Sprintf("--health-http: %v", err))
	}
	if port := p.f.String("health-tcp"); port != "" {
		given++
		probe, err = containerspec.ParseTCPProbe(port)
		p.check(err == nil, fmt.Sprintf("--health-tcp: %v", err))
	}
	p.check(given <= 1, "--health-cmd, --health-http and --health-tcp: use only one of them")
	return test, probe
}
