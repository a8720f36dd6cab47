package session

import (
	"sync"
	"time"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/clusterspec"
)

// These are the only timings of an open session. Reports have none: the client sends a new
// state at once, or with the next message if another one is being sent.
const (
	// defaultHeartbeat and defaultLease apply until a manager sends its own values.
	defaultHeartbeat = clusterspec.DefaultHeartbeat
	defaultLease     = clusterspec.DefaultLease
	// confirmShare is the share of the lease, one in confirmShare, within which the leader
	// must confirm a heartbeat. Then the client tries another manager.
	confirmShare = 3
)

// maxUnconfirmed limits the stored send times. Only the oldest ones matter.
const maxUnconfirmed = 256

// heartbeats tracks which heartbeats of a stream the leader has confirmed.
type heartbeats struct {
	mu            sync.Mutex // guards the fields below
	period        time.Duration
	lease         time.Duration
	last          uint64     // number of the last heartbeat sent
	sent          []sendTime // of the unconfirmed heartbeats, oldest first; there can be later ones
	waitFrom      time.Time  // the wait of earlier heartbeats starts at this time
	everConfirmed bool       // the leader has confirmed a heartbeat
	// alive is the send time of the newest confirmed heartbeat, or of the first heartbeat
	// while none is confirmed.
	alive sendTime
	// helloReceived is true if the manager has sent its hello.
	helloReceived bool
}

// A sendTime is the time at which the heartbeat with the number beat was sent, also as the uptime of the host. Only the
// uptime includes the time in which the host was suspended.
type sendTime struct {
	beat   uint64
	at     time.Time
	uptime time.Duration
}

func newHeartbeats() *heartbeats {
	return &heartbeats{period: defaultHeartbeat, lease: defaultLease}
}

// set applies the manager's heartbeat period and lease; zero keeps the default. At the
// first call the wait of all sent heartbeats starts again, because the manager may have
// taken long to accept the session. It also starts again with a shorter lease, because
// the managers had more time to confirm them under the old one.
func (h *heartbeats) set(period, lease time.Duration, now time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if !h.helloReceived || lease > 0 && lease < h.lease {
		h.waitFrom = now
	}
	h.helloReceived = true
	if period > 0 {
		h.period = period
	}
	if lease > 0 {
		h.lease = lease
	}
}

// next records that a heartbeat is sent now and returns its number.
func (h *heartbeats) next(now time.Time) uint64 {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.last++
	sent := sendTime{h.last, now, exec.Uptime()}
	if h.last == 1 {
		h.alive = sent
	}
	if len(h.sent) < maxUnconfirmed {
		h.sent = append(h.sent, sent)
	}
	return h.last
}

// confirm records that the leader has confirmed all heartbeats up to beat. It reports
// whether any of them was unconfirmed.
func (h *heartbeats) confirm(beat uint64) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	n := 0
	for n < len(h.sent) && h.sent[n].beat <= beat {
		n++
	}
	if n == 0 || beat > h.last {
		return false
	}
	h.alive = h.sent[n-1]
	h.sent = h.sent[n:]
	h.everConfirmed = true
	return true
}

// allConfirmed reports whether all heartbeats are confirmed.
func (h *heartbeats) allConfirmed() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return len(h.sent) == 0
}

// confirmDeadline returns the time when the oldest unconfirmed heartbeat has waited for a third
// of the lease. It is zero if none waits or the manager has not sent its hello.
func (h *heartbeats) confirmDeadline() time.Time {
	h.mu.Lock()
	defer h.mu.Unlock()
	if len(h.sent) == 0 || !h.helloReceived {
		return time.Time{}
	}
	return h.waitStart().Add(h.lease / confirmShare)
}

// waitStart returns the time since which the oldest unconfirmed heartbeat waits. The caller holds
// h.mu and has checked that there is one.
func (h *heartbeats) waitStart() time.Time {
	if h.sent[0].at.Before(h.waitFrom) {
		return h.waitFrom
	}
	return h.sent[0].at
}

// lastAlive returns the send time of the newest heartbeat that the leader has confirmed. lost is true
// if that was half a lease ago: the leader then places no tasks on this node, and soon replaces those
// that it has.
func (h *heartbeats) lastAlive(now time.Time) (at time.Time, lost bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.alive.at, now.Sub(h.alive.at) >= h.lease/2
}

// leaseStart returns the uptime at which the newest confirmed heartbeat was sent.
func (h *heartbeats) leaseStart() time.Duration {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.alive.uptime
}

// confirmed reports whether the leader counts this stream as alive.
func (h *heartbeats) confirmed(now time.Time) bool {
	at := h.confirmDeadline()
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.everConfirmed && (at.IsZero() || now.Before(at))
}

func (h *heartbeats) timings() (period, lease time.Duration) {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.period, h.lease
}
