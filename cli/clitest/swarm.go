// Package clitest runs the commands of ctl against the real control server, with its admission, planner and views. A test calls
// InSwarm, and runs command lines with Ctl and Want.
//
// The commands reach the server over a connection in memory, and the test runs in virtual time. Only the hosts are simulated: the
// nodes report what the program of a task would do, and run no containers. Fail, OnRequest and OnAnswer stand in for a broken
// connection. Package virtualtime has the tests with real agents and raft, and integration/cli those with containers.
//
// Invariant: this package answers no method of the control API.
package clitest

import (
	"cmp"
	"context"
	"log/slog"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/wait"
	"github.com/skep-project/skep/manager/control"
	"github.com/skep-project/skep/manager/control/controltest"
	"github.com/skep-project/skep/manager/control/events"
	"github.com/skep-project/skep/manager/control/swarmtest"
	"github.com/skep-project/skep/manager/networks"
	"github.com/skep-project/skep/manager/reconcile"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// Epoch is the time at which each swarm in virtual time begins.
var Epoch = time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC)

var discard = slog.New(slog.DiscardHandler)

// Config describes a swarm. The zero value is the manager dev01 and the workers dev02 and dev03, at the newest feature level.
type Config struct {
	// Managers is the number of managers, and Nodes the number of all nodes. Node n is named dev01, dev02 and so on, and has the
	// id swarmtest.Num(n). The managers come first. Zero means 1 manager and 3 nodes.
	Managers, Nodes byte
	// Previous gives the swarm and its nodes the feature level of the previous release. As in that release, the manager does not
	// serve the status of services.
	Previous bool
	// OnWorker runs the commands on a worker, which refuses the control API.
	OnWorker bool
	// CA gives the swarm a root, and its nodes certificates. Join tokens, users, Client, root rotations and the export of the
	// audit trail need it.
	CA bool
}

// A Swarm is a running swarm with simulated hosts. Its methods end the test if they fail, unless they return an error.
type Swarm struct {
	*controltest.World
	// Daemon is the daemon of the host on which the commands run.
	Daemon *Daemon
	// Registry is the registry of all images.
	Registry *Registry

	cfg Config
	// stepTime is the time that a node takes for each step of a task.
	stepTime time.Duration
	// ctx ends with the test, which then waits for running.
	ctx     context.Context //nolint:containedctx // the goroutines of a swarm live as long as its test
	running sync.WaitGroup
	// stopDeployments ends the engine of deployments, and waits for it.
	stopDeployments func()

	server
	interceptor
	hosts
	agentCalls
	agentStreams
	certificates
}

// InSwarm runs a test in virtual time, so that waits take no time.
func InSwarm(t *testing.T, cfg Config, test func(s *Swarm)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(time.Until(Epoch))
		test(start(t, cfg, StepTime))
	})
}

// InRealTime returns a swarm for a test that cannot run in virtual time, because it uses sockets or other processes. The
// swarm stops when the test ends.
func InRealTime(t *testing.T, cfg Config) *Swarm {
	t.Helper()
	return start(t, cfg, 2*time.Millisecond)
}

// Another returns a second swarm in the time of s.
func (s *Swarm) Another(cfg Config) *Swarm {
	s.Helper()
	return start(s.T, cfg, s.stepTime)
}

func start(t *testing.T, cfg Config, stepTime time.Duration) *Swarm {
	t.Helper()
	cfg.Managers = cmp.Or(cfg.Managers, 1)
	cfg.Nodes = cmp.Or(cfg.Nodes, max(cfg.Managers, 3))
	s := &Swarm{World: &controltest.World{World: swarmtest.New(t), Events: &events.Buffer{}}, Registry: &Registry{}, cfg: cfg, stepTime: stepTime, ctx: t.Context()}
	t.Cleanup(s.running.Wait)
	s.Raft.Clock = time.Now
	s.Store.Observe(s.Events)
	s.Init(cfg.Managers, nil, false)
	s.advertiseAddresses()
	if !cfg.Previous {
		s.Do(&logv1.Operation{Op: &logv1.Operation_RaiseFeatureLevel{RaiseFeatureLevel: &logv1.RaiseFeatureLevel{Level: featurelevel.Seventh}}})
	}
	for n := byte(1); n <= cfg.Nodes; n++ {
		if n > cfg.Managers {
			s.Node(n, modelv1.Role_ROLE_WORKER)
		}
		s.PowerOn(n)
	}
	s.Daemon = newDaemon(s)

	api := s.Config(s.callNode)
	api.OpenNode = s.openNode
	OnNodeCall(s, s.Containers.listProcesses)
	s.Registry.connect(&api)
	s.startAuthority(&api)
	s.Server = must(control.New(api))
	s.API = s.Server
	s.serve()
	s.every(5, s.stepMembers)

	loop := reconcile.New(reconcile.Config{DB: s.DB, Store: s.Store, Log: discard})
	s.running.Go(func() { _ = loop.Run(s.ctx) }) // it ends with the test
	s.startDeployments()
	s.every(1, func(context.Context) error { s.stepTasks(); return nil })
	s.every(2, s.confirmPorts)
	s.every(10, func(ctx context.Context) error { return control.RotateSecrets(ctx, s.DB, discard) })
	s.every(10, func(ctx context.Context) error { return control.RotateConfigs(ctx, s.DB, discard) })
	s.every(10, func(ctx context.Context) error { return networks.Step(ctx, s.DB) })
	return s
}

func (s *Swarm) startDeployments() {
	ctx, stop := context.WithCancel(s.ctx)
	ended := make(chan struct{})
	s.stopDeployments = func() { stop(); <-ended }
	s.running.Go(func() {
		defer close(ended)
		_ = s.Server.RunDeployments(ctx, discard) // it returns nil
	})
}

// RestartDeployments does to the deployments of stacks what a change of the leader does. Nobody carries them out during the pause.
func (s *Swarm) RestartDeployments(pause time.Duration) {
	s.stopDeployments()
	wait.Sleep(s.ctx, pause)
	s.startDeployments()
}

// every repeats a step of the leader or of the nodes after the given number of steps of a task, until the test ends.
func (s *Swarm) every(steps time.Duration, step func(context.Context) error) {
	s.running.Go(func() {
		for wait.Sleep(s.ctx, steps*s.stepTime) {
			_ = step(s.ctx) // after a conflict, the next step repeats it
		}
	})
}

// Await returns when the condition holds. It ends the test if that takes more than a minute.
func (s *Swarm) Await(what string, holds func() bool) {
	s.Helper()
	for end := time.Now().Add(time.Minute); !holds(); wait.Sleep(s.ctx, s.stepTime) {
		if time.Now().After(end) {
			s.Fatalf("waited a minute for %s", what)
		}
	}
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}
