package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	fleets "github.com/skep-project/skep/integration/internal/cluster"
	"github.com/skep-project/skep/integration/internal/lab"
	"github.com/skep-project/skep/internal/wait"
)

// An engine is Skep or Docker. The commands of both have the same arguments, except for those here.
type engine struct {
	name      string
	variables string // a shell command that selects the daemon of the host
	command   string
	image     string // alpine, from the registry of the lab
	initFlags string
	inspect   string // the command that shows the services of a network
	// startDaemon boots a host, and returns when its daemon responds.
	startDaemon func(context.Context, *fleets.Member) error
	// shutDown ends the daemon as a shutdown of its host does.
	shutDown func(context.Context, *fleets.Member) error
	// namespace returns the file of the network namespace of a service's only container, on its host.
	namespace func(ctx context.Context, r *rival, on *fleets.Member, service string) (string, error)
}

// row returns the name of the engine's row of a metric.
func (e *engine) row(metric string) string { return metric + ", " + e.name }

var skep = &engine{
	name: "Skep", variables: "export CTL_HOST=unix:///run/skep/ctl.sock", command: "ctl", image: "alpine",
	initFlags: "--data-path-encryption off", inspect: "network inspect",
	startDaemon: func(ctx context.Context, m *fleets.Member) error { return m.Start(ctx) },
	shutDown:    shutDownSkep,
	namespace: func(ctx context.Context, r *rival, on *fleets.Member, service string) (string, error) {
		task, err := r.run(ctx, on, "service ps -q --no-trunc "+service)
		return "/run/skep/netns/" + task, err
	},
}

var docker = &engine{
	name: "Docker", variables: dockerVariables, command: "docker", image: "registry.lab:5000/library/alpine",
	initFlags: "--default-addr-pool 172.30.0.0/16", inspect: "network inspect -v", // the default pool contains the hosts
	startDaemon: startDocker, shutDown: shutDownDocker,
	namespace: func(ctx context.Context, r *rival, on *fleets.Member, service string) (string, error) {
		file, err := r.run(ctx, on, "inspect -f '{{.NetworkSettings.SandboxKey}}' $(docker ps -q -f name="+service+".1)")
		return strings.TrimPrefix(file, "/var"), err // the link /var/run leads to the /run of this machine
	},
}

func shutDownSkep(ctx context.Context, m *fleets.Member) error {
	if err := m.Daemon().Signal(ctx, syscall.SIGPWR); err != nil {
		return err
	}
	_, err := m.Daemon().Wait(ctx)
	return err
}

// shutDownDocker waits until the daemon has deleted the file with its process id.
func shutDownDocker(ctx context.Context, m *fleets.Member) error {
	_, err := m.Run(ctx, "kill $(cat /run/docker.pid) && while [ -e /run/docker.pid ]; do busybox usleep 10000; done")
	return err
}

// dockerVariables select Debian's programs, not Skep's containerd or another docker command, and no settings of this machine.
const dockerVariables = "unset HTTPS_PROXY; export PATH=/usr/sbin:/usr/bin DOCKER_HOST=unix:///run/docker.sock DOCKER_CONFIG=/tmp/docker"

// startDocker gives only this host Debian's docker.io. Its data is on the same disk as that of Skep.
func startDocker(ctx context.Context, m *fleets.Member) error {
	if err := m.PowerOn(ctx); err != nil {
		return err
	}
	if err := m.Install(ctx, "docker.io"); err != nil {
		return err
	}
	log, err := os.Create(m.DaemonLog())
	if err != nil {
		return err
	}
	defer log.Close()
	if _, err := m.Spawn(ctx, log, "sh", "-c", dockerVariables+"; exec dockerd --host $DOCKER_HOST --data-root "+lab.StateDir+
		"/docker --exec-opt native.cgroupdriver=cgroupfs --insecure-registry registry.lab:5000"); err != nil {
		return err
	}
	return fleets.Until(ctx, electionLimit, func(ctx context.Context) error {
		_, err := m.Run(ctx, dockerVariables+"; docker version")
		return err
	})
}

// A rival is the swarm of one engine, with the figures that it has so far.
type rival struct {
	*engine
	*fleets.Fleet
	pace     pace
	replicas int
	figures  map[string]figure

	// startTraffic sets the fields below.
	pair          pair
	balances      bool // the engine has addresses of services and published ports
	stopResponder func() error
}

// Close ends the responder and the hosts.
func (r *rival) Close() (err error) {
	if r.stopResponder != nil {
		err = r.stopResponder()
	}
	return errors.Join(err, r.Fleet.Close())
}

// newRival creates three hosts that are off. The caller must call Close.
func newRival(ctx context.Context, env *environment, e *engine) (*rival, error) {
	l, err := lab.New(ctx, lab.Config{Bin: filepath.Dir(env.ctl)})
	if err != nil {
		return nil, err
	}
	r := &rival{engine: e, Fleet: &fleets.Fleet{Lab: l}, pace: env.pace, replicas: env.replicas, figures: map[string]figure{}}
	for _, name := range []string{"m1", "m2", "m3"} {
		h, err := l.Host(name)
		if err != nil {
			return nil, errors.Join(err, l.Close())
		}
		r.Members = append(r.Members, &fleets.Member{Host: h, Manager: true})
	}
	return r, nil
}

// add adds a sample to a figure.
func (r *rival) add(metric, unit string, v float64) {
	progress("  %s: %s %s", r.row(metric), short(v), unit)
	r.figures[metric] = r.figures[metric].with(v, unit)
}

// run runs the engine's command on a host, and returns its output.
func (r *rival) run(ctx context.Context, on *fleets.Member, arguments string) (string, error) {
	text, err := on.Run(ctx, r.variables+"; "+r.command+" "+arguments)
	return strings.TrimSpace(text), err
}

// do runs commands on the first host, until one fails.
func (r *rival) do(ctx context.Context, commands ...string) error {
	for _, arguments := range commands {
		if _, err := r.run(ctx, r.Members[0], arguments); err != nil {
			return err
		}
	}
	return nil
}

// start starts the daemons.
func (r *rival) start(ctx context.Context) error {
	for _, m := range r.Members {
		if err := r.startDaemon(ctx, m); err != nil {
			return err
		}
	}
	return nil
}

// form creates the swarm, and measures how two managers join, one after the other.
func (r *rival) form(ctx context.Context) error {
	first := r.Members[0]
	if err := r.do(ctx, "swarm init --advertise-addr "+first.Address().String()+" "+r.initFlags); err != nil {
		return err
	}
	token, err := r.run(ctx, first, "swarm join-token -q manager")
	if err != nil {
		return err
	}
	began := time.Now()
	for _, m := range r.Members[1:] {
		if _, err := r.run(ctx, m, fmt.Sprintf("swarm join --token %s %s:2377", token, first.Address())); err != nil {
			return err
		}
	}
	err = r.awaitLines(ctx, "node ls --format '{{.ManagerStatus}}'", "Reachable", len(r.Members)-1)
	r.add(formed, "s", time.Since(began).Seconds())
	return err
}

// roles returns the leader and a follower.
func (r *rival) roles(ctx context.Context) (leader, follower *fleets.Member, err error) {
	text, err := r.run(ctx, r.Members[0], "node ls --format '{{.Hostname}} {{.ManagerStatus}}'")
	if err != nil {
		return nil, nil, err
	}
	i := slices.IndexFunc(r.Members, func(m *fleets.Member) bool { return strings.Contains(text, m.Name()+" Leader") })
	if i < 0 {
		return nil, nil, fmt.Errorf("the swarm has no leader: %q", text)
	}
	return r.Members[i], r.Members[(i+1)%len(r.Members)], nil
}

// awaitRunning waits until n tasks of a service run.
func (r *rival) awaitRunning(ctx context.Context, service string, n int) error {
	return r.awaitLines(ctx, "service ps --no-trunc --format '{{.CurrentState}} {{.Error}}' "+service, "Running", n)
}

// commandPause is the pause between two commands that poll. Each takes CPU time from the swarm.
const commandPause = 100 * time.Millisecond

// awaitLines repeats a command until n lines of its output have a prefix.
func (r *rival) awaitLines(ctx context.Context, arguments, prefix string, n int) error {
	return poll(ctx, electionLimit, commandPause, func(ctx context.Context) error {
		text, err := r.run(ctx, r.Members[0], arguments)
		if err == nil && strings.Count("\n"+text, "\n"+prefix) != n {
			err = fmt.Errorf("%s: want %d times %s, got %q", arguments, n, prefix, text)
		}
		return err
	})
}

// poll calls try until it returns nil. After limit, it returns the last error.
func poll(ctx context.Context, limit, pause time.Duration, try func(context.Context) error) error {
	for began := time.Now(); ; {
		if err := try(ctx); err == nil || time.Since(began) > limit || !wait.Sleep(ctx, pause) {
			return err
		}
	}
}

// hostCPU returns the CPU time of all processes that run or have run on hosts.
func hostCPU(hosts ...*fleets.Member) (sum time.Duration) {
	for _, h := range hosts {
		files, _ := filepath.Glob(h.MachinePath("/proc/[0-9]*/stat")) // the pattern is valid
		for _, file := range files {
			if times, err := cpuTimes(file); err == nil { // the parent of an ended process has its time
				sum += times[0] + times[1] + times[2] + times[3]
			}
		}
	}
	return sum
}
