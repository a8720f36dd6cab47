package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	fleets "github.com/skep-project/skep/integration/internal/cluster"
	"github.com/skep-project/skep/internal/wait"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"

	"github.com/skep-project/skep/cli/conn"
)

// A scenario is a measurement on its own swarm.
type scenario struct {
	name     string
	managers int
	agents   int
	replicas int
	kind     string
	// rows are the figures of each run, with their targets. The comparison with the base
	// scenario is computed later.
	rows map[string]target
	// base is the scenario that this one is compared with.
	base string
	// others are the scenarios that run after this one, because their rows belong to its table.
	others []string
	setup  setupFunc
	// joinLate means that the agents join during the scenario, not before.
	joinLate bool
	// defaultUpdate means that the service has the update settings of "ctl service create" without
	// flags. These replace one task at a time, and monitor the first and the last one for 5 s.
	defaultUpdate bool
	// witness means that the first agent is the witness. Only lab hosts can have one.
	witness bool
	// needsBase means that the scenario compares with the binary of another version.
	needsBase bool
	// slow means that the scenario runs only if it is named.
	slow    bool
	pace    pace
	measure func(context.Context, *environment) error
}

func (s scenario) String() string {
	text := fmt.Sprintf("%s %dm", s.name, s.managers)
	if s.agents > 0 {
		text += fmt.Sprintf(" %d %s", s.agents, s.kind)
	}
	if s.replicas > 0 {
		text += fmt.Sprintf(" ×%d", s.replicas)
	}
	return text
}

// A pace contains the durations and repetitions of one run.
type pace struct {
	ask    time.Duration // how long clients and writers send requests
	idle   time.Duration // how long an idle swarm is measured
	settle time.Duration // pause before that measurement
	pull   time.Duration // how long the registry delays a slow image
	ones   int           // number of services with one task
	trials int           // number of leader losses
	hosts  int           // number of losses of a host, or of a manager's vote

	outages       int           // number of trials of each short fault under clients
	dockerOutages int           // the same for Docker
	loss, busy    time.Duration // how long packets are lost, and all cores are busy
}

// paces returns the pace for the given number of runs, or for the short form. All runs
// together lose the leader twenty times.
func paces(o options) pace {
	if o.short {
		return pace{ask: 200 * time.Millisecond, idle: 200 * time.Millisecond, pull: time.Second, ones: 2, trials: 1, hosts: 1,
			outages: min(o.trials, 1), dockerOutages: min(o.dockerTrials, 1), loss: min(o.loss, time.Second), busy: min(o.busy, time.Second)}
	}
	return pace{ask: 3 * time.Second, idle: 20 * time.Second, settle: 5 * time.Second, pull: 20 * time.Second,
		ones: 20, trials: (20 + o.runs - 1) / o.runs, hosts: 2, outages: o.trials, dockerOutages: o.dockerTrials, loss: o.loss, busy: o.busy}
}

// small returns the scenario's short form, which does everything with small numbers.
func (s scenario) small() scenario {
	s.agents, s.replicas = min(s.agents, 12), min(s.replicas, 40)
	if s.kind == labHosts {
		s.replicas = min(s.replicas, 4)
	}
	if s.defaultUpdate {
		s.replicas = 1
	}
	return s
}

// An environment is the environment of one run.
type environment struct {
	scenario
	swarm    *swarm
	fleet    *fleet
	hosts    *fleets.Fleet
	book     *results
	dir      string
	ctl      string // the binary for the processes and lab hosts that a scenario starts itself
	baseCtl  string // that of the version to compare with; can be empty
	cleanups []func() error
}

// once runs the scenario in a new environment.
func (s scenario) once(ctx context.Context, o options, res *results) (err error) {
	if s.needsBase && o.baseCtl == "" {
		return errors.New("the version to compare with is missing: set --base-bin")
	}
	res.system = 0
	st, err := s.setup(ctx, s, o, res)
	if err != nil {
		return err
	}
	defer func() {
		for i := len(st.cleanups) - 1; i >= 0; i-- {
			err = errors.Join(err, st.cleanups[i]())
		}
	}()
	if err = s.measure(ctx, st); err != nil && st.swarm != nil {
		err = errors.Join(err, st.swarm.logTails())
	}
	return err
}

// managers prepares the environment of most scenarios: managers as processes, and agents
// that are ready.
func managers(ctx context.Context, s scenario, o options, res *results) (*environment, error) {
	sw, err := raise(ctx, o, s)
	if err != nil {
		return nil, err
	}
	st := &environment{scenario: s, swarm: sw, fleet: &fleet{}, book: res, dir: sw.dir, ctl: o.ctl, baseCtl: o.baseCtl}
	st.cleanups = []func() error{sw.close, func() error { st.fleet.end(); return nil }}
	if s.agents > 0 && !s.joinLate {
		if err := st.startAgents(ctx); err != nil {
			st.fleet.end()
			return nil, errors.Join(err, sw.logTails(), sw.close())
		}
	}
	return st, nil
}

// startAgents joins the scenario's agents and waits until they are ready.
func (env *environment) startAgents(ctx context.Context) (err error) {
	if env.fleet, err = joinMembers(ctx, env.swarm, env.agents); err != nil {
		return err
	}
	if err := env.fleet.begin(ctx, env.kind, env.dir); err != nil {
		return err
	}
	return ready(ctx, env.swarm, env.agents)
}

// record adds a figure of this run to the book.
func (env *environment) record(metric, unit string, how scaling, v float64) {
	env.book.record(env.scenario, metric, unit, how, v)
}

// since ends a timed part and returns what the managers used in it. Later figures are
// scaled with the kernel's share of that.
func (env *environment) since(before []usage) (usage, error) {
	u, err := env.swarm.since(before)
	if u.cpu > 0 {
		env.book.system = float64(u.system) / float64(u.cpu)
	}
	return u, err
}

// create creates a service of n replicas.
func (env *environment) create(ctx context.Context, name string, n int) ([]byte, error) {
	service := spec(name, n)
	if env.defaultUpdate {
		service.Update = nil
	}
	return createAt(ctx, env.swarm.control(), service)
}

func createAt(ctx context.Context, c controlv1.ControlClient, service *modelv1.ServiceSpec) ([]byte, error) {
	resp, err := c.CreateService(ctx, &controlv1.CreateServiceRequest{
		RequestId: conn.RequestID(), Spec: service, Template: template(""),
	})
	return resp.GetId(), err
}

// spec returns a service of n replicas with ctl's defaults, except for updates. These
// replace a hundred tasks at a time, without delay.
func spec(name string, n int) *modelv1.ServiceSpec {
	return &modelv1.ServiceSpec{
		Name: name, Mode: &modelv1.ServiceSpec_Replicated{Replicated: &modelv1.Replicated{Replicas: uint64(n)}}, //nolint:gosec // not negative
		Update: &modelv1.UpdateConfig{
			Parallelism: 100, Monitor: int64(5 * time.Second), FailureAction: modelv1.FailureAction_FAILURE_ACTION_PAUSE,
			Wait: modelv1.UpdateWait_UPDATE_WAIT_RUNNING,
		},
	}
}

// template returns a minimal task template with an image and one variable.
func template(value string) *modelv1.TaskTemplate {
	c := &modelv1.ContainerSpec{Image: "docker.io/library/alpine:latest", StopGracePeriod: int64(10 * time.Second)}
	if value != "" {
		c.Env = []string{"BENCH=" + value}
	}
	return &modelv1.TaskTemplate{Container: c}
}

// pollEvery is the shortest interval between two polls of the API.
const pollEvery = 10 * time.Millisecond

// rest returns the pause after a poll. Each poll makes the manager read every task, so
// polling may take a tenth of the time. The pause is at most a twentieth of the elapsed
// time, so that the figure stays precise even after one slow poll.
func rest(began, asked time.Time) time.Duration {
	return max(pollEvery, min(9*time.Since(asked), time.Since(began)/20))
}

// until polls a service until it is in the expected state. It returns the time since
// began.
func (env *environment) until(ctx context.Context, ref string, began time.Time, is func(*controlv1.ServiceView) bool) (time.Duration, error) {
	return untilAt(ctx, env.swarm.control(), ref, began, is)
}

// serviceTime limits the wait for a service.
const serviceTime = 20 * time.Minute

func untilAt(ctx context.Context, c controlv1.ControlClient, ref string, began time.Time, is func(*controlv1.ServiceView) bool) (time.Duration, error) {
	ctx, stop := context.WithTimeoutCause(ctx, serviceTime, fmt.Errorf("service %s did not reach the expected state within %v", ref, serviceTime))
	defer stop()
	printed := began
	for {
		asked := time.Now()
		resp, err := c.GetService(ctx, &controlv1.GetServiceRequest{Ref: ref})
		if err != nil && !isRetryable(err) {
			return 0, errors.Join(err, context.Cause(ctx))
		}
		if err == nil && is(resp.GetService()) {
			return time.Since(began), nil
		}
		if time.Since(printed) > 2*time.Second {
			printed = time.Now()
			if err != nil {
				progress("  %v: retrying after an error: %v", time.Since(began).Round(time.Second), err)
			} else {
				progress("  %v: %d of %d tasks run", time.Since(began).Round(time.Second), resp.GetService().GetRunning(), resp.GetService().GetDesired())
			}
		}
		if !wait.Sleep(ctx, rest(began, asked)) {
			return 0, context.Cause(ctx)
		}
	}
}

// used records what the managers have used since a mark, divided by n.
func (env *environment) used(before []usage, n int, thing string) error {
	u, err := env.since(before)
	if err != nil {
		return err
	}
	env.record("manager CPU a "+thing, "µs", cpu, float64(u.cpu.Microseconds())/float64(n))
	env.record("written a "+thing, "B", plain, float64(u.written)/float64(n))
	env.record("manager's peak RSS", "MiB", plain, float64(u.peak)/(1<<20))
	return nil
}
