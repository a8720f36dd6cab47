package session

import (
	"time"
)

// Each new session costs the managers a handshake, a barrier, all assignments and a log entry. If agents answered each late
// confirmation with one, overloaded managers would never recover. See decision 69.

// slowLeases is the number of leases without a message after which a connection counts as dead, although its packets
// are acknowledged. A proxy can acknowledge data that it never delivers.
const slowLeases = 3

// isConnected reports whether the connection of a welcomed stream works, however slow its manager is.
func (ms *managerStream) isConnected() bool {
	_, lease := ms.heartbeats.timings()
	return time.Since(*ms.receivedAt.Load()) < slowLeases*lease && ms.client.isAcknowledged(ms.conn)
}

// waitsFor reports whether a late confirmation of k is no reason for another session.
func (l *loop) waitsFor(k *managerStream) bool {
	// A second manager has just reached the leader, so a third one would wait for that leader too. A renewal has tried no second one.
	isLastChoice := k == l.next && (l.main == nil || !sameManager(k.manager, l.main.manager) || len(l.candidates()) == 1)
	// Only confirmations extend an overload: a session that the leader ignores still gets assignments.
	_, lease := k.heartbeats.timings()
	isOverloaded := l.overload.active && time.Since(l.overload.confirmedAt) < slowLeases*lease
	return (isLastChoice || isOverloaded) && k.isConnected()
}

// isSlow reports whether a stream that has had no confirmation yet is older than a manager without load needs for one. It is
// false for nil.
func (ms *managerStream) isSlow() bool {
	return ms != nil && time.Since(ms.startedAt) >= firstHelloTimeout
}

// maxReuse limits the attempts over one connection. The client then tries the other managers again.
const maxReuse = 2 * time.Minute

// canReuse reports whether the next attempt should use the connection of k, whose manager has not accepted a second session.
// Two of three managers include one of each quorum, so the third has nothing to add while the hosts of both answer.
func (l *loop) canReuse(k *managerStream) bool {
	if l.main == nil || !l.unconfirmed || len(l.candidates()) > 3 {
		return false
	}
	isCurrent := k.certificate == l.certificate() && time.Since(k.dialledAt) < maxReuse
	return isCurrent && l.isAcknowledged(l.main.conn) && l.isAcknowledged(k.conn)
}

// dropSpare closes the connection that the loop has kept for the next attempt.
func (l *loop) dropSpare() {
	l.spare.disconnect()
	l.spare = nil
}

// overload tracks whether the managers work, but none is faster than the current one. The zero value means that they are not overloaded.
type overload struct {
	// active is true from a confirmation that another manager was too slow to provide, until confirmations have been in time for a lease.
	active bool
	// otherWasSlow is true if another manager has neither confirmed nor refused in time since the last confirmation.
	otherWasSlow bool
	// lateAt is the last time at which a confirmation was overdue, and confirmedAt the last at which one arrived.
	lateAt, confirmedAt time.Time
}

// confirm records a confirmation.
func (o *overload) confirm(now time.Time, lease time.Duration) {
	o.active = (o.active || o.otherWasSlow) && now.Sub(o.lateAt) < lease
	o.otherWasSlow, o.confirmedAt = false, now
}
