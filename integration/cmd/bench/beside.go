package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/skep-project/skep/internal/wait"
)

// The figures that both engines have. Each has a row for each engine, and one for their ratio.
const (
	formed        = "three managers formed"
	idleLeader    = "idle leader's core"
	idleFollower  = "idle follower's core"
	listServices  = "service ls"
	listCPU       = listServices + ": CPU"
	replicasRun   = "all replicas running"
	replicasCPU   = replicasRun + ": CPU"
	deployAgain   = "stack deploy without a change"
	direct        = "between containers"
	newConnection = "a new connection each"
	throughVIP    = "through the service's address"
	throughPort   = "through a port of a node without a task"
	requestRate   = ": requests"
	requestCPU    = ": CPU a request"

	againstDocker = ", against Docker"
	againstDirect = ", against " + direct
	// inProcess is the path between containers of Skep on a kernel without WireGuard.
	inProcess = "encrypted by a process"
)

// besideRows returns the rows of the scenario, with their targets.
func besideRows() map[string]target {
	rows := map[string]target{}
	both := []string{formed, idleLeader, idleFollower, listServices, listCPU, replicasRun, replicasCPU, deployAgain, commandCPU, leaderDark, direct + streamRate, direct + streamCPU}
	for _, path := range []string{direct, newConnection, throughVIP, throughPort} {
		both = append(both, path+requestRate, path+requestCPU)
	}
	for _, metric := range both {
		rows[docker.row(metric)], rows[skep.row(metric)], rows[metric+againstDocker] = none, none, none
	}
	return figures(rows, map[string]target{
		direct + requestRate + againstDocker:    atLeast(1),
		throughVIP + requestCPU + againstDirect: atMost(1.1), throughPort + requestCPU + againstDirect: atMost(1.5),
		skep.row(inProcess + streamRate): none, skep.row(inProcess + streamCPU): none,
		listServices + againstDocker: atMost(0.9), skep.row(deployAgain): atMost(0.4),
		idleLeader + againstDocker: atMost(1), skep.row(leaderDark): atMost(1), skep.row(formed): atMost(3),
		commandCPU + againstDocker: atMost(1),
	})
}

// besideTargets returns the rows of both engines for each metric, and the row of their ratio with its highest value.
func besideTargets(ratios map[string]float64) map[string]target {
	rows := map[string]target{}
	for metric, most := range ratios {
		rows[docker.row(metric)], rows[skep.row(metric)], rows[metric+againstDocker] = none, none, atMost(most)
	}
	return rows
}

// A figure is one measured value. If there is none, absent states why.
type figure struct {
	value   float64 // the mean of the samples
	unit    string
	absent  string
	samples int
}

// with returns the figure with one more sample.
func (f figure) with(sample float64, unit string) figure {
	return figure{value: f.value + (sample-f.value)/float64(f.samples+1), unit: unit, samples: f.samples + 1}
}

// noHosts prepares a scenario that makes its own lab hosts.
func noHosts(_ context.Context, s scenario, o options, res *results) (*environment, error) {
	if os.Geteuid() != 0 {
		return nil, errors.New("lab hosts need root")
	}
	return &environment{scenario: s, book: res, ctl: o.ctl, baseCtl: o.baseCtl}, nil
}

// besideDocker does the same work on a swarm of Docker Engines and on Skep.
func besideDocker(ctx context.Context, env *environment) error {
	return env.beside(ctx, func(both rivals) []func(context.Context) error {
		return []func(context.Context) error{
			both.inTurn(1, (*rival).start), both.inTurn(1, (*rival).form), both.idle, both.inTurn(turns, (*rival).list),
			both.inTurn(1, (*rival).startReplicas), both.inTurn(1, deployStackOf(1, 2)), both.inTurn(turns, deployAgainAs(deployAgain)),
			both.inTurn(2, (*rival).checkHealth),
			both.inTurn(1, (*rival).startTraffic), both.inTurn(turns, (*rival).requests), both.inTurn(turns/2, (*rival).newConnections),
			both.inTurn(1, (*rival).limitLinks), both.inTurn(turns, (*rival).plainStream), both[1].encryptedStream,
			both.inTurn(1, (*rival).loseLeader),
		}
	})
}

// beside runs steps on a swarm of each engine, and records the figures. Each swarm has its own lab hosts. Both exist all the time and take
// turns, because the speed of a virtual machine changes within minutes by more than the engines differ.
func (env *environment) beside(ctx context.Context, steps func(rivals) []func(context.Context) error) (err error) {
	var both rivals
	for i, e := range []*engine{docker, skep} {
		if both[i], err = newRival(ctx, env, e); err != nil {
			return err
		}
		defer func() { err = errors.Join(err, both[i].Close()) }()
	}
	for _, step := range steps(both) {
		if err := step(ctx); err != nil {
			return errors.Join(err, errors.New(both[0].Logs(2<<10)), errors.New(both[1].Logs(2<<10)))
		}
	}
	env.recordBeside(both[0].figures, both[1].figures)
	return nil
}

// rivals are the swarms of Docker and of Skep.
type rivals [2]*rival

// turns is how often each engine repeats a short measurement. Its figure is the mean.
const turns = 20

// inTurn returns a step in which each engine does the work n times. They change places after each time.
func (rs rivals) inTurn(n int, work func(*rival, context.Context) error) func(context.Context) error {
	return func(ctx context.Context) error {
		for i := range n {
			for _, next := range []*rival{rs[i%2], rs[1-i%2]} {
				if err := work(next, ctx); err != nil {
					return fmt.Errorf("%s: %w", next.name, err)
				}
			}
		}
		return nil
	}
}

// idle measures both swarms at the same time.
func (rs rivals) idle(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	for _, each := range rs {
		g.Go(func() error { return each.idle(ctx) })
	}
	return g.Wait()
}

// recordBeside records the figures of both engines and their ratios. None is scaled: the other engine is the reference.
func (env *environment) recordBeside(theirs, ours map[string]figure) {
	for _, metric := range slices.Sorted(maps.Keys(ours)) {
		if _, isRow := env.rows[skep.row(metric)]; !isRow { // a step that only prepares this scenario
			continue
		}
		their, both := theirs[metric]
		if both {
			env.recordFigure(docker.row(metric), their)
		}
		env.recordFigure(skep.row(metric), ours[metric])
		if both {
			env.recordFigure(metric+againstDocker, ratio(ours[metric], their))
		}
	}
	for _, path := range []string{throughVIP, throughPort} {
		if _, isRow := env.rows[path+requestCPU+againstDirect]; isRow {
			env.recordFigure(path+requestCPU+againstDirect, ratio(ours[path+requestCPU], ours[direct+requestCPU]))
		}
	}
}

func (env *environment) recordFigure(metric string, f figure) {
	if f.absent != "" {
		env.book.recordAbsent(env.scenario, metric, f.absent)
		return
	}
	env.record(metric, f.unit, plain, f.value)
}

// ratio divides a figure by another one.
func ratio(f, by figure) figure {
	switch {
	case by.absent != "":
		return by
	case by.value == 0:
		return figure{absent: "the run is too short for a ratio"}
	case f.unit == perSecond || f.unit == gigabits:
		return figure{value: f.value / by.value, unit: timesAsFast}
	}
	return figure{value: f.value / by.value, unit: "×"}
}

// idle measures all processes of the leader's host and of a follower's.
func (r *rival) idle(ctx context.Context) error {
	leader, follower, err := r.roles(ctx)
	if err != nil {
		return err
	}
	wait.Sleep(ctx, 4*r.pace.settle) // the daemons free the memory of their start
	began, leaderBefore, followerBefore := time.Now(), hostCPU(leader), hostCPU(follower)
	wait.Sleep(ctx, 2*r.pace.idle)
	took := time.Since(began)
	r.add(idleLeader, "%", core(hostCPU(leader)-leaderBefore, took))
	r.add(idleFollower, "%", core(hostCPU(follower)-followerBefore, took))
	return ctx.Err()
}

// list measures whole processes of the command.
func (r *rival) list(ctx context.Context) error {
	n := r.pace.ones / 2
	text, err := r.Members[0].Run(ctx, fmt.Sprintf(
		`%s; bash -ec 'TIMEFORMAT="%%R %%U %%S"; %[2]s service ls >/dev/null; time for ((i=0; i<%[3]d; i++)); do %[2]s service ls >/dev/null; done' 2>&1`, r.variables, r.command, n))
	if err != nil {
		return err
	}
	var wall, user, system float64
	if _, err := fmt.Sscan(text, &wall, &user, &system); err != nil {
		return fmt.Errorf("times of %s %q: %w", listServices, text, err)
	}
	r.add(listServices, "ms", 1000*wall/float64(n))
	r.add(listCPU, "ms", 1000*(user+system)/float64(n))
	return nil
}

// idleTask are the last arguments of "service create" for containers that do nothing.
func (r *rival) idleTask() string { return "--stop-grace-period 1s " + r.image + " sleep 1000000" }

// startReplicas measures a service with a network, on hosts that have its image. The CPU time includes that of the polls.
func (r *rival) startReplicas(ctx context.Context) error {
	err := r.do(ctx, "network create -d overlay bench", "service create -d --name first --mode global --network bench "+r.idleTask())
	if err == nil {
		err = r.awaitRunning(ctx, "first", len(r.Members))
	}
	if err != nil {
		return err
	}
	began, before := time.Now(), hostCPU(r.Members...)
	if err := r.do(ctx, fmt.Sprintf("service create -d --name many --replicas %d --network bench %s", r.replicas, r.idleTask())); err != nil {
		return err
	}
	if err := r.awaitRunning(ctx, "many", r.replicas); err != nil {
		return err
	}
	r.add(replicasRun, "s", time.Since(began).Seconds())
	r.add(replicasCPU, "s", (hostCPU(r.Members...) - before).Seconds())
	err = r.do(ctx, "service rm many")
	wait.Sleep(ctx, 3*r.pace.settle) // the containers end
	return err
}

// writeTimeout limits one attempt to write, because a call to a lost leader can hang. electionLimit limits all of them.
const (
	writeTimeout  = 2 * time.Second
	electionLimit = 2 * time.Minute
)

// loseLeader cuts the power of the leader's host, and repeats a command that writes until it succeeds.
func (r *rival) loseLeader(ctx context.Context) error {
	leader, follower, err := r.roles(ctx)
	if err != nil {
		return err
	}
	ended := make(chan error, 1)
	began := time.Now()
	if err := leader.Unplug(); err != nil {
		return err
	}
	go func() { ended <- leader.PowerOff() }() // it waits for the end of all processes
	err = poll(ctx, electionLimit, 0, func(ctx context.Context) error {
		ctx, stop := context.WithTimeout(ctx, writeTimeout)
		defer stop()
		_, err := r.run(ctx, follower, "node update --label-add written=yes "+follower.Name())
		return err
	})
	r.add(leaderDark, "s", time.Since(began).Seconds())
	return errors.Join(err, <-ended)
}
