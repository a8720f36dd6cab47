package virtualtime

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/skep-project/skep/manager/store"
)

// The faults of a dataHistory.

// The ways in which a command is interrupted.
const (
	requestCancelled = "request cancelled"
	leaderLost       = "leader lost"
	nodeLost         = "node lost"
	answersLost      = "answers of the node lost"
)

var interruptKinds = []string{requestCancelled, leaderLost, nodeLost, answersLost}

// An interrupt strikes when the leader has applied a number of entries that change volumes. With 0, it strikes before the first request.
type interrupt struct {
	kind    string
	entries int32
}

// An armedInterrupt waits for its entry.
type armedInterrupt struct {
	left   atomic.Int32
	strike func()
}

// Published implements [store.Observer].
func (d *dataHistory) Published(before, after *store.Snapshot, changes []store.Change) {
	d.kept.review(before, after)
	changesVolume := slices.ContainsFunc(changes, func(c store.Change) bool { return c.Kind == store.KindVolume })
	if a := d.armed.Load(); a != nil && changesVolume && a.left.Add(-1) == 0 {
		a.strike()
	}
}

// Restored implements [store.Observer].
func (*dataHistory) Restored(*store.Snapshot) {}

// armInterrupt prepares the planned interrupt for a command to the node of a host. end reports whether it has struck. The leader is back
// by then, but a lost node is not.
func (d *dataHistory) armInterrupt(s *dataSwarm, to *host, cancel context.CancelFunc) (end func() bool) {
	plan, m := d.planned, s.manager
	if d.planned = (interrupt{}); plan.kind == "" {
		return func() bool { return false }
	}
	a := &armedInterrupt{strike: map[string]func(){
		requestCancelled: cancel,
		leaderLost:       func() { m.stack.kill(); m.stop(); cancel() },
		nodeLost:         func() { d.c.net.isolate(to.addr, true) },
		answersLost:      func() { d.c.net.hold(to.addr, m.addr, true) },
	}[plan.kind]}
	if a.left.Store(plan.entries); plan.entries == 0 {
		a.strike()
	}
	d.armed.Store(a)
	return func() bool {
		if d.armed.Store(nil); a.left.Load() > 0 {
			return false
		}
		d.note("%s after %d entries", plan.kind, plan.entries)
		d.count(plan.kind)
		switch plan.kind {
		case leaderLost:
			m.kill()
			m.start()
			time.Sleep(lease)
		case nodeLost:
			d.lose(to, switchedOff)
		case answersLost:
			d.c.net.hold(to.addr, m.addr, false)
			time.Sleep(lease)
		}
		return true
	}
}

// A loss is the way in which a host is away.
type loss string

const (
	switchedOff loss = "switched off"
	// cutOff leaves the containers running.
	cutOff loss = "cut off"
)

func (d *dataHistory) lose(h *host, how loss) {
	d.lost[h] = how
	d.c.net.isolate(h.addr, true)
	if how == switchedOff {
		h.kill()
		h.containers.Reboot()
	}
	time.Sleep(2 * lease)
}

func (d *dataHistory) bringBack(h *host) {
	d.c.net.isolate(h.addr, false)
	if d.lost[h] == switchedOff {
		h.boot()
		h.start()
	}
	delete(d.lost, h)
	d.awaitReady(h)
}

// awaitReady waits until the hosts are ready, and have had the time to stop tasks that the managers do not want.
func (d *dataHistory) awaitReady(hosts ...*host) {
	d.c.until(time.Minute, "the hosts ready", func() bool {
		time.Sleep(time.Second)
		return !slices.ContainsFunc(hosts, func(h *host) bool { return d.production.manager.state(h) != ready })
	})
	time.Sleep(2 * heartbeatPeriod)
}

// rejoin makes a host a new node.
func (d *dataHistory) rejoin(h *host) {
	if err := <-h.leaving(true); err != nil {
		d.c.t.Fatalf("%s: leave: %v", h.name, err)
	}
	h.join(d.production.manager, asWorker)
	d.rejoined[h] = true
	d.awaitReady(h)
}

// restoreSwarm replaces the manager by one with an older state.
func (d *dataHistory) restoreSwarm(state []byte) {
	s := d.production
	for _, h := range s.hosts {
		if d.lost[h] != "" {
			d.bringBack(h)
		}
	}
	d.mu.Lock()
	clear(s.chosen) // the older state can have any former choice
	d.mu.Unlock()
	s.manager.kill()
	s.manager = d.c.host(fmt.Sprint("m", len(d.c.hosts)))
	token := s.manager.mustRestore(state, false).GetWorkerToken()
	for _, h := range s.hosts {
		if resp, err := h.joinAgain(token, s.manager); err != nil || !resp.GetReturned() { // the node is newer than the state
			d.rejoin(h)
		}
	}
	d.awaitReady(s.hosts...)
	time.Sleep(2 * lease) // for so long, the nodes keep tasks that the state lacks
	d.scale(s, 1)
}

// reachable returns the hosts of a swarm that are not lost.
func (d *dataHistory) reachable(s *dataSwarm) []*host {
	return slices.DeleteFunc(slices.Clone(s.hosts), func(h *host) bool { return d.lost[h] != "" })
}

// hostsOff returns the value of --host-is-off. The operator also names hosts that are only cut off, and nodes from before a rejoin.
func (d *dataHistory) hostsOff(s *dataSwarm) (names []string) {
	for _, h := range s.hosts {
		if d.lost[h] != "" || d.production == s && d.rejoined[h] {
			names = append(names, h.name)
		}
	}
	return names
}
