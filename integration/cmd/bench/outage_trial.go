package main

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/skep-project/skep/internal/wait"
)

const (
	// afterStart is how long the clients continue after a daemon has started. A daemon changes its router within 2 s.
	afterStart = 3 * time.Second
	// untilDown and untilDockerDown are the longest observations of a lost host. The managers declare it down within them.
	untilDown, untilDockerDown = 12 * time.Second, 25 * time.Second
)

// An outageTrial measures one fault once.
type outageTrial struct {
	hostFault
	swarm *outageSwarm
	env   *environment
	// isFirst gives each observation of a lost host its full length, which shows late trouble.
	isFirst bool
	routes  []route
	conns   []*busyConn
}

func (t *outageTrial) run(ctx context.Context) (err error) {
	defer func() {
		for _, c := range t.conns {
			err = errors.Join(err, c.Close())
		}
	}()
	if t.swarm.engine != docker {
		if err := t.swarm.gatherAddresses(ctx); err != nil {
			return err
		}
	}
	if err := t.swarm.serve(ctx); err != nil {
		return err
	}
	if err := t.connect(ctx); err != nil {
		return err
	}
	if t.lost == 0 {
		return t.measureWithAllHosts(ctx)
	}
	if err := t.measureLoss(ctx); err != nil || t.swarm.engine == docker { // a restart of Docker stops its containers
		return err
	}
	return t.measureRestart(ctx)
}

// connect chooses the routes, and waits until each leads to each replica. It keeps the connections, except those to an address that
// the fault moves.
func (t *outageTrial) connect(ctx context.Context) error {
	t.routes = slices.DeleteFunc(slices.Clone(t.swarm.routes), func(r route) bool {
		if t.kind == holderDrain {
			return !r.isFloating()
		}
		return r.isKeepalived() && t.kind != powerCut
	})
	moves := t.lost > 0 || t.kind == holderDrain
	for _, r := range t.routes {
		for host := range t.swarm.Members {
			c, err := r.connectTo(ctx, host)
			if err != nil {
				return err
			}
			if moves && (r.isFloating() || r.isKeepalived()) {
				_ = c.Close() // it has no data
			} else {
				t.conns = append(t.conns, &busyConn{Conn: c, route: r.name, host: host})
			}
		}
	}
	return nil
}

// observe runs the clients during an event, and returns the trouble by the name of the route.
func (t *outageTrial) observe(ctx context.Context, conns []*busyConn, event func() error) (map[string]trouble, error) {
	observing, stop := context.WithCancel(ctx)
	var running sync.WaitGroup
	seen := make([]trouble, len(t.routes))
	for i, r := range t.routes {
		running.Go(func() { seen[i] = r.sendUntil(ctx, observing.Done()) })
	}
	for _, c := range conns {
		running.Go(func() { c.keepBusy(observing) })
	}
	err := event()
	stop()
	running.Wait()
	byRoute := map[string]trouble{}
	for i, s := range seen {
		if byRoute[t.routes[i].name] = s; len(s) > 0 {
			progress("    by %s: %v", t.routes[i].name, s)
		}
	}
	return byRoute, errors.Join(err, ctx.Err())
}

// observeFault also returns the time at which the command of the fault has started.
func (t *outageTrial) observeFault(ctx context.Context) (began time.Time, seen map[string]trouble, err error) {
	seen, err = t.observe(ctx, t.conns, func() error {
		wait.Sleep(ctx, time.Second/2+rand.N(time.Second)) //nolint:gosec // varies the time since the last probe and advertisement
		began = time.Now()
		if err := t.begin(t.swarm, ctx); err != nil {
			return err
		}
		for pause := t.length; wait.Sleep(ctx, pause) && t.continuesAfter(time.Since(began)); {
			pause = commandPause
		}
		return nil
	})
	return began, seen, err
}

// continuesAfter reports whether the observation needs more than the length of the fault.
func (t *outageTrial) continuesAfter(elapsed time.Duration) bool {
	switch {
	case t.swarm.engine == docker:
		return elapsed < untilDockerDown
	case t.lost == 0 || elapsed >= untilDown:
		return false
	}
	return t.isFirst || slices.ContainsFunc(t.connsToLostHosts(), func(c *busyConn) bool { return !c.reset.Load() })
}

func (t *outageTrial) connsToLostHosts() []*busyConn {
	return slices.DeleteFunc(slices.Clone(t.conns), func(c *busyConn) bool { return c.host >= t.lost })
}

// record adds a figure if the fault has it.
func (t *outageTrial) record(figure, unit string, v float64) {
	if _, has := t.targets(t.swarm.engine)[figure]; has {
		t.env.record(t.name+figure, unit, plain, v)
	}
}

func (t *outageTrial) recordWrongResets(began time.Time) {
	var wrong float64
	for _, c := range t.conns {
		if c.host >= t.lost && c.reset.Load() {
			progress("    busy connection by %s to %s: reset at %.2f s", c.route, t.swarm.Members[c.host].Name(), c.ended.Sub(began).Seconds())
			wrong++
		}
	}
	t.record(wrongResets, "", wrong)
}

// faultStart returns when a fault took effect: at the last answer on the first connection that it stopped, but not before its command.
func faultStart(command time.Time, stopped []*busyConn) time.Time {
	first := slices.MinFunc(stopped, func(a, b *busyConn) int { return a.answered.Compare(b.answered) })
	return command.Add(max(first.answered.Sub(command), 0))
}

func (t *outageTrial) measureLoss(ctx context.Context) error {
	command, seen, err := t.observeFault(ctx)
	if err != nil {
		return err
	}
	began := faultStart(command, t.connsToLostHosts())
	progress("    the fault took effect %.2f s after the start of its command", began.Sub(command).Seconds())
	for _, r := range t.routes {
		t.record(troubleBy+r.name, "s", seen[r.name].since(began).Seconds())
	}
	if !t.swarm.balances {
		t.env.book.recordAbsent(t.env.scenario, t.name+troubleBy+byName, noIPVS)
		t.env.book.recordAbsent(t.env.scenario, t.name+troubleBy+byPort, noIPVS)
	}
	for _, family := range families {
		t.record(againstKeepalived+family, "×", seen[byFloating+family].since(began).Seconds()/seen[byKeepalived+family].since(began).Seconds())
	}
	last := slices.MaxFunc(t.connsToLostHosts(), func(a, b *busyConn) int { return a.ended.Compare(b.ended) })
	t.record(resetAfter, "s", last.ended.Sub(began).Seconds())
	t.recordWrongResets(began)
	return nil
}

// measureRestart restarts the daemon of the clients' host while the other hosts are still lost.
func (t *outageTrial) measureRestart(ctx context.Context) error {
	progress("    restart of the daemon of %s", t.swarm.Members[clientHost].Name())
	t.routes = slices.DeleteFunc(t.routes, route.isKeepalived)
	length := afterStart
	if t.isFirst {
		length = untilDown
	}
	seen, err := t.observe(ctx, nil, func() error {
		err := restartDaemon(clientHost)(t.swarm, ctx)
		wait.Sleep(ctx, length)
		return err
	})
	if err == nil {
		t.record(afterRestart, "", float64(countRequests(seen)))
	}
	return err
}

// measureWithAllHosts measures a fault that loses no host.
func (t *outageTrial) measureWithAllHosts(ctx context.Context) error {
	var began time.Time
	var seen map[string]trouble
	moves, err := t.swarm.takeoversDuring(func() (err error) {
		began, seen, err = t.observeFault(ctx)
		return err
	})
	if err != nil {
		return err
	}
	open := 0
	if t.kind == holderDrain {
		for _, r := range t.routes {
			i := slices.IndexFunc(moves, func(m takeover) bool { return m.address == r.host })
			if err := check(i >= 0, "the address %s has not moved", r.host); err != nil {
				return err
			}
			open += seen[r.name].openAt(moves[i].at)
		}
	}
	t.record(openAtMove, "", float64(open))
	t.record(badRequests, "", float64(countRequests(seen)-open))
	t.record(takeovers, "", float64(len(moves)))
	t.recordWrongResets(began)
	return nil
}

func countRequests(seen map[string]trouble) (n int) {
	for _, s := range seen {
		n += len(s)
	}
	return n
}
