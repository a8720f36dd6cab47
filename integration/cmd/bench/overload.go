package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/internal/wait"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

const (
	// corePerAgent is a manager's share of a core for each agent. The manager of deploy-million gets about 1.5 cores.
	corePerAgent = 1.5 / 10_000
	// minCoreShare is the least share. With less, an idle leader cannot send its raft heartbeats.
	minCoreShare = 0.045
	// throttlePeriod is the time for which a throttled process runs without a check.
	throttlePeriod = 2 * time.Millisecond

	newConnections = "new connections an agent"
)

var overloadRows = map[string]target{newConnections: atMost(1), "all running": none}

// overload deploys a service while each manager gets as little CPU time for each agent as in deploy-million. If only one of
// three were slow, its agents would just move to the others.
func overload(ctx context.Context, env *environment) error {
	wait.Sleep(ctx, env.pace.settle)
	g, ctx := errgroup.WithContext(ctx)
	throttled, release := context.WithCancel(ctx)
	defer release()
	share := max(minCoreShare, corePerAgent*float64(env.agents))
	for _, m := range env.swarm.managers {
		g.Go(func() error { return throttle(throttled, m.cmd.Process, share) })
	}
	g.Go(func() error {
		defer release()
		began, before := time.Now(), env.fleet.dials()
		if _, err := env.create(ctx, "deploy", env.replicas); err != nil {
			return err
		}
		took, err := env.until(ctx, "deploy", began, func(v *controlv1.ServiceView) bool { return v.GetRunning() == v.GetDesired() })
		if err != nil {
			return fmt.Errorf("after %d new connections: %w", env.fleet.dials()-before, err)
		}
		env.record("all running", "s", plain, took.Seconds())
		env.record(newConnections, "", plain, float64(env.fleet.dials()-before)/float64(env.agents))
		return nil
	})
	return g.Wait()
}

// dials returns the number of connections that the agents have opened.
func (f *fleet) dials() (sum int64) {
	for _, m := range f.members {
		sum += m.dials.Load()
	}
	return sum
}

// throttle stops a process whenever it has used more than its share of a core, until ctx ends.
func throttle(ctx context.Context, p *os.Process, share float64) error {
	began := time.Now()
	before, err := processClock(p.Pid)
	for err == nil && wait.Sleep(ctx, throttlePeriod) {
		var used time.Duration
		used, err = processClock(p.Pid)
		if debt := time.Duration(float64(used-before)/share) - time.Since(began); debt > 0 {
			err = p.Signal(unix.SIGSTOP)
			wait.Sleep(ctx, debt)
			err = errors.Join(err, p.Signal(unix.SIGCONT))
		}
	}
	if err != nil {
		return fmt.Errorf("throttle process %d: %w", p.Pid, err)
	}
	return nil
}

// processClock returns the CPU time of a process. /proc has it only in steps of 10 ms.
func processClock(pid int) (time.Duration, error) {
	var t unix.Timespec
	err := unix.ClockGettime(int32(^pid<<3|2), &t) //nolint:gosec // the id that clock_getcpuclockid(3) computes
	return time.Duration(t.Nano()), err
}
