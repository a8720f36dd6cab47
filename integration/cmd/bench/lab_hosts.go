package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	fleets "github.com/skep-project/skep/integration/internal/cluster"
	"github.com/skep-project/skep/integration/internal/faults"
)

// hosts prepares lab hosts, which are made of namespaces, each with a daemon and a
// container runtime.
func hosts(ctx context.Context, s scenario, o options, res *results) (*environment, error) {
	return startHosts(ctx, s, o, res, fleets.Config{})
}

// forwarders prepares lab hosts of which only the manager can run containers. The others have a daemon without
// a container runtime, so that many of them fit on this machine.
func forwarders(ctx context.Context, s scenario, o options, res *results) (*environment, error) {
	return startHosts(ctx, s, o, res, fleets.Config{Init: "--data-path-encryption off", Worker: []string{"--containerd", "/run/none.sock"}})
}

func startHosts(ctx context.Context, s scenario, o options, res *results, c fleets.Config) (*environment, error) {
	if os.Geteuid() != 0 {
		return nil, errors.New("lab hosts need root")
	}
	c.Ctl, c.Managers, c.Workers, c.Witness = o.ctl, s.managers, s.agents, s.witness
	c.Daemon = []string{"--metrics-addr", fmt.Sprintf("0.0.0.0:%d", metricsPort), "--metrics-allow-remote"}
	f, err := fleets.New(ctx, c)
	if err != nil {
		return nil, err
	}
	return &environment{scenario: s, hosts: f, book: res, cleanups: []func() error{f.Close}}, nil
}

// A lossMetric is a loss that a scenario repeats, with the name of its figure.
type lossMetric struct {
	loss   faults.Loss
	metric string
	trials int
}

// leaderDark is the figure of the scenarios that lose the leader's host.
const leaderDark = "leader dark: next write"

// dark measures the sudden loss of hosts.
func dark(ctx context.Context, env *environment) error {
	return env.lose(ctx, lossMetric{faults.LeaderDark, leaderDark, env.pace.trials},
		lossMetric{faults.HostGoes, "host goes down: replaced", env.pace.hosts},
		lossMetric{faults.HostDark, "host dark: replaced", env.pace.hosts})
}

// darkLeader measures only the loss of the leader's host.
func darkLeader(ctx context.Context, env *environment) error {
	return env.lose(ctx, lossMetric{faults.LeaderDark, leaderDark, env.pace.trials})
}

// exclusive measures when the task of an exclusive service gets its successor.
func exclusive(ctx context.Context, env *environment) error {
	return env.lose(ctx, lossMetric{faults.ExclusiveCutOff, "host cut off: successor runs", env.pace.hosts})
}

// lose makes losses of the lab hosts one after another.
func (env *environment) lose(ctx context.Context, all ...lossMetric) error {
	if err := faults.Prepare(ctx, env.hosts); err != nil {
		return errors.Join(err, errors.New(env.hosts.Logs(4<<10)))
	}
	for _, x := range all {
		for i := range x.trials {
			took, err := x.loss.Try(ctx, env.hosts)
			if err != nil {
				return fmt.Errorf("trial %d: %w\n%s", i+1, err, env.hosts.Logs(4<<10))
			}
			progress("  %s, trial %d: %v", x.metric, i+1, took.Round(time.Millisecond))
			env.record(x.metric, "s", plain, took.Seconds())
		}
	}
	return nil
}
