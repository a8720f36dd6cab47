// Package health runs the health check of a container.
//
// [AwaitHealthy] and [AwaitUnhealthy] run the check's command in the container, or its probe, at its
// intervals. Package task calls them while a task starts and while it runs. The runtime stores the
// state of the check, so the next agent continues where this one stopped.
//
// The meaning of the check's values is Docker's, except that a container is checked more often until it is healthy: at once, and
// then with growing pauses up to the start interval, also outside its start period. These additional checks can only succeed: their
// failures do not count.
//
// If the action of the check is to withdraw, a container never becomes unhealthy. It is withdrawn instead, and is checked at the start
// interval until it returns.
//
// A command runs through the container's [exec.CheckHelper] if there is one. A fault of the helper is never a result of the check.
//
// A probe asks loopback, or the container's address if loopback refuses. The state records whether the port is open at the address.
// For a container without a probe, [WatchListeners] learns the same about its published ports from the listening sockets.
//
// Invariant: if the runtime does not answer, the container keeps its state. No failure counts during a pause.
package health

import (
	"context"
	"errors"
	"log/slog"
	"math/rand/v2"
	"time"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/containerspec"
	"github.com/skep-project/skep/internal/wait"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// ErrNoCheck means that the container has no health check.
var ErrNoCheck = errors.New("the container has no health check")

// An UnhealthyError is the reason why a container is unhealthy, one printable line.
type UnhealthyError string

func (e UnhealthyError) Error() string { return string(e) }

// Config configures the checks of one container.
type Config struct {
	// MustBeReachable means that a probe cannot make the container healthy by an answer on loopback alone. It has no effect
	// once the container has been healthy.
	MustBeReachable bool
	// OnAnswer receives the best answer that the container has given to its probe: the stored one at first, and then
	// the one after each check. It may be nil.
	OnAnswer func(modelv1.ProbeAnswer)
	// OnReadiness receives the reason why the container is withdrawn, or "": the stored one at first, and then the one after each
	// check. It is called only if the action of the check is to withdraw. It may be nil.
	OnReadiness func(withdrawn string)
	// Log is required.
	Log *slog.Logger
}

// AwaitHealthy returns nil when the container is healthy. It returns an [UnhealthyError] if the
// container is unhealthy, or [ErrNoCheck].
func AwaitHealthy(ctx context.Context, c exec.Controller, cfg Config) error {
	return run(ctx, c, cfg, func(s exec.HealthState) bool { return s.Healthy })
}

// AwaitUnhealthy returns an [UnhealthyError] when the container is unhealthy, or [ErrNoCheck].
func AwaitUnhealthy(ctx context.Context, c exec.Controller, cfg Config) error {
	return run(ctx, c, cfg, func(exec.HealthState) bool { return false })
}

// run checks the container until done returns true.
func run(ctx context.Context, c exec.Controller, cfg Config, done func(exec.HealthState) bool) error {
	found, err := load(ctx, c)
	if err != nil {
		return err
	}
	if found.Check == nil {
		return ErrNoCheck
	}
	m := newMonitor(found)
	m.mustBeReachable, m.command.log = cfg.MustBeReachable, cfg.Log
	defer m.command.closeHelper()
	for pause := m.firstPause(); m.state.Unhealthy == ""; pause = m.pause() {
		if cfg.OnAnswer != nil {
			cfg.OnAnswer(m.state.Answer)
		}
		if cfg.OnReadiness != nil && containerspec.Withdraws(m.check) {
			cfg.OnReadiness(m.state.Withdrawn)
		}
		if done(m.state) {
			return nil
		}
		if !wait.Sleep(ctx, pause) {
			return ctx.Err()
		}
		if err := m.checkOnce(ctx, c); err != nil && ctx.Err() == nil {
			cfg.Log.LogAttrs(ctx, exec.LogLevel(err), "checking the health of a container failed, will retry",
				slog.String("container", c.ContainerID()), slog.Any("err", err))
		}
	}
	return UnhealthyError(m.state.Unhealthy)
}

// loadPause is the time until the runtime is asked again for a container's check.
const loadPause = 5 * time.Second

// load returns the container's check. It retries while the runtime does not answer.
func load(ctx context.Context, c exec.Controller) (exec.Health, error) {
	for {
		found, err := c.Health(ctx)
		if err == nil || errors.Is(err, exec.ErrGone) {
			return found, err
		}
		if !wait.Sleep(ctx, loadPause) {
			return exec.Health{}, ctx.Err()
		}
	}
}

// A monitor decides when to check a container and which failures count.
type monitor struct {
	check                   *modelv1.HealthCheck
	interval, startInterval time.Duration
	shortestPause           time.Duration
	startedAt               time.Time
	retries                 int
	mustBeReachable         bool // see Config
	// countsFrom is the time from which the next failure counts, until the container is healthy.
	countsFrom time.Time
	state      exec.HealthState
	// paused is the time by which pauses have postponed countsFrom.
	paused  time.Duration
	damper  damper
	command commandRunner
}

func newMonitor(h exec.Health) *monitor {
	m := &monitor{
		check: h.Check, interval: time.Duration(h.Check.GetInterval()), startInterval: time.Duration(h.Check.GetStartInterval()),
		retries: int(h.Check.GetRetries()), state: h.State, shortestPause: max(shortestPause, h.MinInterval),
		startedAt: time.Now().Add(-max(0, time.Since(h.StartedAt))), // StartedAt is in the future after the clock was set back
	}
	grace := time.Duration(h.Check.GetStartPeriod())
	if grace == 0 {
		grace = m.interval
	}
	m.countsFrom = m.startedAt.Add(grace)
	return m
}

// shortestPause is the time between the first checks of a container.
const shortestPause = 100 * time.Millisecond

// pause returns the time until the next check. For a container that starts, it is a quarter of the container's age, so that the
// checks add at most that share to the time of a start.
func (m *monitor) pause() time.Duration {
	switch {
	case m.state.Withdrawn != "":
		return min(m.interval, m.startInterval)
	case m.state.Healthy:
		return m.interval
	}
	pause := max(time.Since(m.startedAt)/4, m.shortestPause)
	if left := time.Until(m.countsFrom); left > 0 && left < pause+m.shortestPause { // the check that counts comes on time
		pause = max(left, m.shortestPause)
	}
	return min(m.interval, m.startInterval, pause)
}

// firstPause returns the time until the first check. It is random for a healthy container, so that
// an agent does not check all containers of a host at the same time after a restart.
func (m *monitor) firstPause() time.Duration {
	if m.state.Healthy && m.state.Withdrawn == "" {
		return m.interval/2 + rand.N(m.interval/2+1)
	}
	return m.pause()
}

// checkOnce checks the container and stores its state if that changes.
func (m *monitor) checkOnce(ctx context.Context, c exec.Controller) error {
	before, began := m.state, time.Now()
	r, err := check(ctx, c, &m.command, m.check, m.state.Answer, m.mustBeReachable && !m.state.Healthy)
	if err != nil || ctx.Err() != nil {
		return ignoreGone(err)
	}
	if !r.success && m.excuse(r.pauses, began) {
		return nil
	}
	if m.record(r, began); m.state == before {
		return nil
	}
	if err = c.SaveHealth(ctx, m.state); errors.Is(err, exec.ErrGone) {
		m.state = before // the check can have failed because the container has ended
	}
	return ignoreGone(err)
}

// excuse reports whether the container was paused during a check that began at the given time. It also extends the start
// period by the pauses.
func (m *monitor) excuse(p exec.Pauses, began time.Time) bool {
	m.countsFrom, m.paused = m.countsFrom.Add(p.Total-m.paused), p.Total
	return !p.Last.Before(began)
}

// ignoreGone returns nil if err means that the container has ended. The caller of this package waits
// for its exit.
func ignoreGone(err error) error {
	if errors.Is(err, exec.ErrGone) {
		return nil
	}
	return err
}

// record changes the state to that after a check that began at the given time.
func (m *monitor) record(r result, began time.Time) {
	m.state.Answer = max(m.state.Answer, r.answer)
	if m.state.Withdrawn != "" && (!r.success || !m.damper.tryReturn(began)) {
		return // the first reason stays, so that further failures cause no writes
	}
	if r.success {
		m.state = exec.HealthState{Healthy: true, Answer: m.state.Answer}
		return
	}
	if !m.state.Healthy {
		if began.Before(m.countsFrom) {
			return
		}
		m.countsFrom = began.Add(m.interval)
	}
	switch m.state.Failures++; {
	case m.state.Failures < m.retries:
	case containerspec.Withdraws(m.check):
		m.state.Withdrawn = r.reason
		m.damper.withdraw(began)
	default:
		m.state.Unhealthy = r.reason
	}
}
