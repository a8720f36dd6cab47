package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"time"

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
	both := []string{formed, idleLeader, idleFollower, listServices, listCPU, replicasRun, replicasCPU, deployAgain, leaderDark, direct + streamRate, direct + streamCPU}
	for _, path := range []string{direct, newConnection, throughVIP, throughPort} {
		both = append(both, path+requestRate, path+requestCPU)
	}
	for _, metric := range both {
		rows[docker.row(metric)], rows[skep.row(metric)], rows[metric+againstDocker] = none, none, none
	}
	return figures(rows, map[string]target{
		direct + requestRate + againstDocker: atLeast(1), direct + streamCPU + againstDocker: atMost(1),
		throughVIP + requestCPU + againstDirect: atMost(1.1), throughPort + requestCPU + againstDirect: atMost(1.5),
		skep.row(inProcess + streamRate): none, skep.row(inProcess + streamCPU): atMost(7),
		listServices + againstDocker: atMost(0.9), listCPU + againstDocker: atMost(0.9), deployAgain + againstDocker: atMost(1),
		idleLeader + againstDocker: atMost(1), skep.row(leaderDark): atMost(1), skep.row(formed): atMost(3),
	})
}

// A figure is one measured value. If there is none, absent states why.
type figure struct {
	value  float64
	unit   string
	absent string
}

// noHosts prepares a scenario that makes its own lab hosts.
func noHosts(_ context.Context, s scenario, o options, res *results) (*environment, error) {
	if os.Geteuid() != 0 {
		return nil, errors.New("lab hosts need root")
	}
	return &environment{scenario: s, book: res, ctl: o.ctl}, nil
}

// besideDocker does the same work on a swarm of Docker Engines and then on Skep. Each has new lab hosts.
func besideDocker(ctx context.Context, env *environment) error {
	theirs, err := env.measureEngine(ctx, docker)
	if err != nil {
		return fmt.Errorf("%s: %w", docker.name, err)
	}
	ours, err := env.measureEngine(ctx, skep)
	if err != nil {
		return fmt.Errorf("%s: %w", skep.name, err)
	}
	env.recordBeside(theirs, ours)
	return nil
}

// recordBeside records the figures of both engines and their ratios. None is scaled: the other engine is the reference.
func (env *environment) recordBeside(theirs, ours map[string]figure) {
	for _, metric := range slices.Sorted(maps.Keys(ours)) {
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
		env.recordFigure(path+requestCPU+againstDirect, ratio(ours[path+requestCPU], ours[direct+requestCPU]))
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

// measureEngine returns all figures of an engine. The last step cuts the power of a host.
func (env *environment) measureEngine(ctx context.Context, e *engine) (all map[string]figure, err error) {
	t, err := newTurn(ctx, env, e)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, t.Close()) }()
	for _, step := range []func(context.Context) error{t.start, t.form, t.idle, t.list, t.startReplicas, t.deployTwice, t.traffic, t.loseLeader} {
		if err := step(ctx); err != nil {
			return nil, errors.Join(err, errors.New(t.Logs(2<<10)))
		}
	}
	return t.figures, nil
}

// idle measures all processes of the leader's host and of a follower's.
func (t *turn) idle(ctx context.Context) error {
	leader, follower, err := t.roles(ctx)
	if err != nil {
		return err
	}
	wait.Sleep(ctx, 4*t.pace.settle) // the daemons free the memory of their start
	began, leaderBefore, followerBefore := time.Now(), hostCPU(leader), hostCPU(follower)
	wait.Sleep(ctx, 2*t.pace.idle)
	took := time.Since(began)
	t.set(idleLeader, "%", core(hostCPU(leader)-leaderBefore, took))
	t.set(idleFollower, "%", core(hostCPU(follower)-followerBefore, took))
	return ctx.Err()
}

// list measures whole processes of the command.
func (t *turn) list(ctx context.Context) error {
	n := 5 * t.pace.ones
	text, err := t.Members[0].Run(ctx, fmt.Sprintf(
		`%s; bash -ec 'TIMEFORMAT="%%R %%U %%S"; %[2]s service ls >/dev/null; time for ((i=0; i<%[3]d; i++)); do %[2]s service ls >/dev/null; done' 2>&1`, t.variables, t.command, n))
	if err != nil {
		return err
	}
	var wall, user, system float64
	if _, err := fmt.Sscan(text, &wall, &user, &system); err != nil {
		return fmt.Errorf("times of %s %q: %w", listServices, text, err)
	}
	t.set(listServices, "ms", 1000*wall/float64(n))
	t.set(listCPU, "ms", 1000*(user+system)/float64(n))
	return nil
}

// idleTask are the last arguments of "service create" for containers that do nothing.
func (t *turn) idleTask() string { return "--stop-grace-period 1s " + t.image + " sleep 1000000" }

// startReplicas measures a service with a network, on hosts that have its image. The CPU time includes that of the polls.
func (t *turn) startReplicas(ctx context.Context) error {
	err := t.do(ctx, "network create -d overlay bench", "service create -d --name first --mode global --network bench "+t.idleTask())
	if err == nil {
		err = t.awaitRunning(ctx, "first", len(t.Members))
	}
	if err != nil {
		return err
	}
	began, before := time.Now(), hostCPU(t.Members...)
	if err := t.do(ctx, fmt.Sprintf("service create -d --name many --replicas %d --network bench %s", t.replicas, t.idleTask())); err != nil {
		return err
	}
	if err := t.awaitRunning(ctx, "many", t.replicas); err != nil {
		return err
	}
	t.set(replicasRun, "s", time.Since(began).Seconds())
	t.set(replicasCPU, "s", (hostCPU(t.Members...) - before).Seconds())
	err = t.do(ctx, "service rm many")
	wait.Sleep(ctx, 3*t.pace.settle) // the containers end
	return err
}

// stackFile has the image as its parameter.
const stackFile = `version: "3.8"
services:
  app:
    image: %s
    command: sleep 1000000
    deploy:
      replicas: 2
`

// deployTwice measures the second deployment of a stack whose tasks have run for their monitoring time.
func (t *turn) deployTwice(ctx context.Context) error {
	const file, deploy = "/tmp/stack.yml", "stack deploy -c /tmp/stack.yml shop"
	if err := os.WriteFile(t.Members[0].MachinePath(file), fmt.Appendf(nil, stackFile, t.image), 0o644); err != nil {
		return err
	}
	if err := t.do(ctx, deploy); err != nil {
		return err
	}
	if err := t.awaitRunning(ctx, "shop_app", 2); err != nil {
		return err
	}
	wait.Sleep(ctx, t.pace.settle)
	began := time.Now()
	err := t.do(ctx, deploy)
	t.set(deployAgain, "s", time.Since(began).Seconds())
	return err
}

// writeTimeout limits one attempt to write, because a call to a lost leader can hang. electionLimit limits all of them.
const (
	writeTimeout  = 2 * time.Second
	electionLimit = 2 * time.Minute
)

// loseLeader cuts the power of the leader's host, and repeats a command that writes until it succeeds.
func (t *turn) loseLeader(ctx context.Context) error {
	leader, follower, err := t.roles(ctx)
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
		_, err := t.run(ctx, follower, "node update --label-add written=yes "+follower.Name())
		return err
	})
	t.set(leaderDark, "s", time.Since(began).Seconds())
	return errors.Join(err, <-ended)
}
