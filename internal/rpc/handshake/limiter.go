// Package handshake limits how many TLS handshakes use CPU at once. A Limiter has the
// slots, and a Conn takes one while its handshake computes.
//
// A semaphore without priorities would be simpler, but under overload it would start the
// handshakes of all clients before it finishes any, and most clients would time out; see
// docs/dev/decisions/0029-limit-concurrent-tls-handshakes.md.
package handshake

import (
	"container/list"
	"errors"
	"net"
	"sync"
	"time"
)

// A Limiter limits how many TLS handshakes use CPU at once. Handshakes whose peer has
// already answered go before new ones, because they are more likely to complete.
//
// A handshake does not count while it waits for its peer, so a silent peer blocks no
// other.
type Limiter struct {
	mu   sync.Mutex // guards the fields below; held for memory only
	free int
	// fresh and started have the waiting handshakes, as chan struct{}, in order of arrival.
	fresh, started list.List
}

// NewLimiter returns a Limiter for a machine with the given number of CPUs. The Limiter has one slot
// fewer than that, but at least one. The remaining CPU is for the manager's other work.
func NewLimiter(cpus int) *Limiter { return &Limiter{free: max(1, cpus-1)} }

// enter waits until the handshake may use CPU. It returns false if that takes longer than
// within.
func (l *Limiter) enter(started bool, within time.Duration) bool {
	l.mu.Lock()
	if l.free > 0 {
		l.free--
		l.mu.Unlock()
		return true
	}
	queue := &l.fresh
	if started {
		queue = &l.started
	}
	slot := make(chan struct{})
	place := queue.PushBack(slot)
	l.mu.Unlock()
	late := time.NewTimer(within)
	defer late.Stop()
	select {
	case <-slot:
		return true
	case <-late.C:
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	select {
	case <-slot: // granted just as the timer fired
		return true
	default:
	}
	queue.Remove(place)
	return false
}

// leave frees the slot, or passes it to the next waiting handshake.
func (l *Limiter) leave() {
	l.mu.Lock()
	defer l.mu.Unlock()
	queue := &l.started
	if queue.Len() == 0 {
		queue = &l.fresh
	}
	next := queue.Front()
	if next == nil {
		l.free++
		return
	}
	if slot, ok := queue.Remove(next).(chan struct{}); ok { // always true
		close(slot)
	}
}

var (
	errTimeout    = errors.New("the handshake timed out: too many are in progress")
	errPeerClosed = errors.New("the peer closed the connection during the handshake")
)

// A Conn is a connection that takes a slot of a Limiter during its TLS handshake, from the
// end of a Read to the next Read or Write. After Finish it adds nothing to the connection
// below.
type Conn struct {
	net.Conn
	limiter *Limiter
	// until is the deadline of the handshake.
	until time.Time
	// The handshake's goroutine alone uses these fields until finished is set. They do not
	// change afterwards.
	hasSlot, started, finished bool
	// reads counts the reads after the first write.
	reads int
}

// NewConn returns raw with limited handshakes. The time until the deadline includes the
// wait for slots. Call Finish when the handshake is over.
func (l *Limiter) NewConn(raw net.Conn, until time.Time) *Conn {
	return &Conn{Conn: raw, limiter: l, until: until}
}

// priorityReads is how many reads of a started handshake have priority. A peer's answer is
// three messages. The limit keeps a peer that sends single bytes from delaying others.
const priorityReads = 16

// Read implements net.Conn. During the handshake it returns when there is also a slot.
func (c *Conn) Read(p []byte) (int, error) {
	if c.finished {
		return c.Conn.Read(p)
	}
	c.releaseSlot()
	n, err := c.Conn.Read(p)
	if err != nil {
		return n, err
	}
	if c.started {
		c.reads++
	}
	if !c.limiter.enter(c.started && c.reads <= priorityReads, time.Until(c.until)) {
		return 0, errTimeout
	}
	c.hasSlot = true
	if peerClosed(c.Conn) {
		return 0, errPeerClosed
	}
	return n, nil
}

// Write implements net.Conn.
func (c *Conn) Write(p []byte) (int, error) {
	if c.finished {
		return c.Conn.Write(p)
	}
	c.releaseSlot() // a peer that does not read can block the write
	c.started = true
	return c.Conn.Write(p)
}

// releaseSlot releases the connection's slot, if it has one.
func (c *Conn) releaseSlot() {
	if c.hasSlot {
		c.hasSlot = false
		c.limiter.leave()
	}
}

// Finish must be called when the handshake is over, with or without an error.
func (c *Conn) Finish() {
	c.releaseSlot()
	c.finished = true
}
