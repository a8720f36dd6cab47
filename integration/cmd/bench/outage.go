package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"runtime"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	fleets "github.com/skep-project/skep/integration/internal/cluster"
	"github.com/skep-project/skep/integration/internal/lab"
	"github.com/skep-project/skep/internal/wait"
)

// The routes of the clients, and the figures of each fault.
const (
	byPort, byName, byTasks = "port", "service name", "tasks.NAME"

	troubleBy    = ": trouble by "
	resetAfter   = ": busy connections reset"
	wrongResets  = ": resets towards live hosts"
	afterRestart = ", then a restart: failed or slow requests"
)

// clientHost is the index of the host that the clients use. No fault ends it.
const clientHost = 2

// A hostFault is something that happens to the hosts while clients use the service "web".
type hostFault struct {
	name string
	// lost is the number of hosts, from the first on, whose replicas become unreachable.
	lost   int
	trials int
	length time.Duration // of the observation; 0 omits the fault
	begin  func(*outageTrial, context.Context) error
}

func hostFaults(p pace) []hostFault {
	const length = 12 * time.Second // the managers declare a host down within it
	return []hostFault{
		{"power cut", 1, p.outages, length, (*outageTrial).cutPower},
		{"power cut with the quorum", 2, p.outages, length, (*outageTrial).cutPower},
		{"broken data path", 1, p.outages, length, (*outageTrial).breakDataPath},
		{"30 % packet loss", 0, 1, p.loss, (*outageTrial).losePackets},
		{"all cores busy", 0, 1, p.busy, (*outageTrial).occupyCores},
	}
}

func (f hostFault) rows() map[string]target {
	rows := map[string]target{f.name + wrongResets: atMost(0)}
	if f.lost > 0 {
		rows[f.name+resetAfter], rows[f.name+afterRestart] = atMost(4), atMost(0)
		for _, by := range []string{byPort, byName, byTasks} {
			rows[f.name+troubleBy+by] = atMost(1)
		}
	}
	return rows
}

func outageRows() (rows map[string]target) {
	for _, f := range hostFaults(pace{}) {
		rows = figures(f.rows(), rows)
	}
	return rows
}

// outages measures what clients notice of each fault. The first run does all trials.
func outages(ctx context.Context, env *environment) error {
	for _, f := range hostFaults(env.pace) {
		if f.trials == 0 || f.length == 0 {
			for metric := range f.rows() {
				env.book.recordAbsent(env.scenario, metric, "omitted by a flag")
			}
		}
		if env.book.find(env.String(), f.name+wrongResets) != nil {
			continue
		}
		for i := range f.trials {
			progress("  %s, trial %d, load %v", f.name, i+1, load())
			if err := (&outageTrial{hostFault: f, env: env}).run(ctx); err != nil {
				return fmt.Errorf("%s, trial %d: %w", f.name, i+1, err)
			}
		}
	}
	return nil
}

// An outageTrial is one fault in a new swarm.
type outageTrial struct {
	hostFault
	*fleets.Fleet
	env        *environment
	routes     []route
	conns      []*busyConn
	background sync.WaitGroup // ends with the context of the trial
}

func (t *outageTrial) run(ctx context.Context) (err error) {
	if t.Fleet, err = fleets.New(ctx, fleets.Config{Ctl: t.env.ctl, Managers: clientHost + 1}); err != nil {
		return err
	}
	ctx, stop := context.WithCancel(ctx)
	for _, step := range []func(context.Context) error{t.deploy, t.connect, t.measureFault, t.measureRestart} {
		if err = step(ctx); err != nil {
			err = errors.Join(err, errors.New(t.Logs(2<<10)))
			break
		}
	}
	stop()
	for _, c := range t.conns {
		err = errors.Join(err, c.Close())
	}
	t.background.Wait()
	return errors.Join(err, t.Close())
}

// deploy creates the services. This process answers in the network namespace of each replica.
func (t *outageTrial) deploy(ctx context.Context) error {
	if _, err := t.Members[0].Run(ctx, "ctl network create app"); err != nil {
		return err
	}
	if err := errors.Join(
		t.Create(ctx, "web", fmt.Sprintf("-d --network app --replicas 3 --replicas-max-per-node 1 --publish %d:%s", firstPort, requestPort)),
		t.Create(ctx, "user", "-d --network app --constraint node.hostname=="+t.Members[clientHost].Name()),
	); err != nil {
		return err
	}
	for i, m := range t.Members {
		namespace, err := t.awaitNamespace(ctx, "web", m)
		if err != nil {
			return err
		}
		var l net.Listener
		if err := lab.Within(namespace, func() (err error) {
			l, err = new(net.ListenConfig).Listen(ctx, "tcp4", ":"+requestPort)
			return err
		}); err != nil {
			return err
		}
		t.background.Go(func() { answerAs(ctx, l, byte(i)) })
	}
	return nil
}

// awaitNamespace returns the file of the network namespace of a service's container on a host.
func (t *outageTrial) awaitNamespace(ctx context.Context, service string, m *fleets.Member) (file string, err error) {
	err = poll(ctx, electionLimit, commandPause, func(context.Context) error {
		all := t.ProcessesOf(service)
		if i := slices.IndexFunc(all, m.Runs); i >= 0 {
			file = fmt.Sprintf("/proc/%d/ns/net", all[i].Pid)
		}
		return check(file != "", "%s has no container of %s", m.Name(), service)
	})
	return file, err
}

// connect opens a connection to each replica by each route.
func (t *outageTrial) connect(ctx context.Context) error {
	inside, err := t.awaitNamespace(ctx, "user", t.Members[clientHost])
	if err != nil {
		return err
	}
	t.routes = []route{
		{byPort, "/proc/thread-self/ns/net", t.Members[clientHost].Address().String(), fmt.Sprint(firstPort)},
		{byName, inside, "web", requestPort},
		{byTasks, inside, "tasks.web", requestPort},
	}
	for _, r := range t.routes {
		for host := range t.Members {
			c, err := r.connectTo(ctx, host)
			if err != nil {
				return err
			}
			t.conns = append(t.conns, &busyConn{Conn: c, route: r.name, host: host})
		}
	}
	return nil
}

// observe runs the clients before and after an event. It returns the start of the event, and the trouble on each route.
func (t *outageTrial) observe(ctx context.Context, conns []*busyConn, event func() error) (time.Time, []trouble, error) {
	observing, stop := context.WithCancel(ctx)
	var running sync.WaitGroup
	seen := make([]trouble, len(t.routes))
	for i, r := range t.routes {
		running.Go(func() { seen[i] = r.sendUntil(ctx, observing.Done()) })
	}
	for _, c := range conns {
		running.Go(func() { c.keepBusy(observing) })
	}
	wait.Sleep(ctx, time.Second+rand.N(time.Second)) //nolint:gosec // varies the time since the last probe
	began := time.Now()
	err := event()
	if err == nil {
		wait.Sleep(ctx, t.length)
	}
	stop()
	running.Wait()
	for i, s := range seen {
		if !s.last.IsZero() {
			progress("    by %s: %d slow, %d failed, the last at %.2f s; first error: %v", t.routes[i].name, s.slow, s.failed, s.last.Sub(began).Seconds(), s.err)
		}
	}
	return began, seen, errors.Join(err, ctx.Err())
}

func (t *outageTrial) measureFault(ctx context.Context) error {
	began, seen, err := t.observe(ctx, t.conns, func() error { return t.begin(t, ctx) })
	if err != nil {
		return err
	}
	var slowest, wrong float64
	for _, c := range t.conns {
		after, isLost := c.ended.Sub(began).Seconds(), c.host < t.lost
		if c.reset != isLost {
			progress("    busy connection by %s to %s: reset is %t at %.2f s", c.route, t.Members[c.host].Name(), c.reset, after)
		}
		if isLost {
			slowest = max(slowest, after)
		} else if c.reset {
			wrong++
		}
	}
	t.env.record(t.name+wrongResets, "", plain, wrong)
	if t.lost > 0 {
		t.env.record(t.name+resetAfter, "s", plain, slowest)
		for i, r := range t.routes {
			t.env.record(t.name+troubleBy+r.name, "s", plain, max(seen[i].last.Sub(began), 0).Seconds())
		}
	}
	return nil
}

// measureRestart restarts the daemon of the clients' host while the other hosts are still lost.
func (t *outageTrial) measureRestart(ctx context.Context) error {
	if t.lost == 0 {
		return nil
	}
	m := t.Members[clientHost]
	progress("    restart of the daemon of %s", m.Name())
	_, seen, err := t.observe(ctx, nil, func() error { return errors.Join(m.StopDaemon(ctx), m.Start(ctx)) })
	if err != nil {
		return err
	}
	bad := 0
	for _, s := range seen {
		bad += s.failed + s.slow
	}
	t.env.record(t.name+afterRestart, "", plain, float64(bad))
	return nil
}

func (t *outageTrial) cutPower(context.Context) error {
	var g errgroup.Group
	for _, m := range t.Members[:t.lost] {
		g.Go(m.PowerOff)
	}
	return g.Wait()
}

// breakDataPath drops the WireGuard packets to the first host. The managers still reach that host.
func (t *outageTrial) breakDataPath(ctx context.Context) error {
	_, err := t.Members[0].Run(ctx, "nft 'add table ip cut; add chain ip cut in { type filter hook input priority -5; }; add rule ip cut in udp dport 51820 drop'")
	return err
}

// losePackets drops packets in both directions between the clients' host and the others.
func (t *outageTrial) losePackets(ctx context.Context) (err error) {
	for _, m := range t.Members[:clientHost] {
		err = errors.Join(err, t.Lab.Loss(ctx, m.Host, t.Members[clientHost].Host, lab.Both, 30))
	}
	return err
}

// occupyCores starts an endless loop for each core on each host. The loops end with their hosts.
func (t *outageTrial) occupyCores(ctx context.Context) error {
	for _, m := range slices.Repeat(t.Members, runtime.NumCPU()) {
		if _, err := m.Run(ctx, "sh -c 'while :; do :; done' >/dev/null 2>&1 &"); err != nil {
			return err
		}
	}
	return nil
}
