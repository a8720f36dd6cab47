package main

import (
	"context"
	"errors"
	"time"

	"golang.org/x/sync/errgroup"

	fleets "github.com/skep-project/skep/integration/internal/cluster"
	"github.com/skep-project/skep/internal/wait"
)

// The suffixes of the figures of each idle case.
const (
	ofACore     = ", of a core"
	ofOtherCore = ", of a core with the other version"
	againstIt   = ", against the other version"
)

// An idleCase is a situation of the workers, and the command on the manager that leads to it from the previous case.
type idleCase struct{ name, command string }

const createIdle = "ctl service create -q --network app --update-monitor 1s "

var idleCases = []idleCase{
	{"no task, no published port", "ctl network create app && " + createIdle + "--constraint node.role==manager alpine sleep 86400"},
	{"no task, a published port", createIdle + "--constraint node.role==manager --publish 8080:80 alpine sleep 86400"},
	{"a task on each node", createIdle + "--mode global alpine sleep 86400"},
}

func idleNodeRows() map[string]target {
	rows := map[string]target{}
	for _, c := range idleCases {
		rows[c.name+ofACore], rows[c.name+ofOtherCore], rows[c.name+againstIt] = none, none, atMost(1.1)
	}
	return rows
}

// idleNodes compares the CPU time of all processes of idle workers with that of another version. Each version has its own swarm.
// Both are measured at the same time, because the speed of a machine changes within minutes by more than the versions differ.
func idleNodes(ctx context.Context, env *environment) (err error) {
	var swarms []*fleets.Fleet
	defer func() {
		for _, f := range swarms {
			err = errors.Join(err, f.Close())
		}
	}()
	for _, ctl := range []string{env.ctl, env.baseCtl} {
		f, err := fleets.New(ctx, fleets.Config{Ctl: ctl, Managers: env.managers, Workers: env.agents})
		if err != nil {
			return err
		}
		swarms = append(swarms, f)
	}
	for _, c := range idleCases {
		var g errgroup.Group
		for _, f := range swarms {
			g.Go(func() error { _, err := f.Members[0].Run(ctx, c.command); return err })
		}
		if err := g.Wait(); err != nil {
			return err
		}
		if err := env.compareIdle(ctx, c.name, swarms[0].Members[env.managers:], swarms[1].Members[env.managers:]); err != nil {
			return err
		}
	}
	return nil
}

// compareIdle measures the workers of both versions for two minutes. That is the period of the slowest regular work: a garbage
// collection, and a handshake of WireGuard.
func (env *environment) compareIdle(ctx context.Context, name string, workers, others []*fleets.Member) error {
	wait.Sleep(ctx, 3*env.pace.settle) // the daemons free the memory of the change
	began, before, othersBefore := time.Now(), hostCPU(workers...), hostCPU(others...)
	if !wait.Sleep(ctx, 6*env.pace.idle) {
		return ctx.Err()
	}
	used, othersUsed, took := hostCPU(workers...)-before, hostCPU(others...)-othersBefore, time.Since(began)
	own, other := core(used, took)/float64(len(workers)), core(othersUsed, took)/float64(len(others))
	progress("  %s: %.3f %% of a core, against %.3f %%, load %v", name, own, other, load())
	env.record(name+ofACore, "%", plain, own)
	env.record(name+ofOtherCore, "%", plain, other)
	env.record(name+againstIt, "", plain, float64(used)/float64(max(othersUsed, 1)))
	return nil
}
