package session

import (
	"slices"
	"time"

	cav1 "github.com/skep-project/skep/proto/skep/ca/v1"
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

// maxReuse limits the time since the start of a search. The client then closes the spare connection, and a search that
// continues tries all managers.
const maxReuse = 2 * time.Minute

// canReuse reports whether the connection of k is the only one that a search needs beside that of the current stream.
// Two of three managers include one of each quorum, so the third has nothing to add while the hosts of both answer.
func (l *loop) canReuse(k *managerStream) bool {
	if k == nil || l.main == nil {
		return false
	}
	managers := l.candidates()
	reachesManager := func(s *managerStream) bool {
		return l.isAcknowledged(s.conn) && slices.ContainsFunc(managers, func(m *cav1.Manager) bool { return sameManager(m, s.manager) })
	}
	reached := 2
	if sameManager(k.manager, l.main.manager) {
		reached = 1
	}
	isCurrent := k.certificate == l.certificate() && time.Since(l.searchedAt) < maxReuse
	return isCurrent && reached > len(managers)/2 && reachesManager(l.main) && reachesManager(k)
}

// checkSpare closes the connection that the loop has kept, unless the next search can use it.
func (l *loop) checkSpare() {
	if !l.canReuse(l.spare) {
		l.spare.disconnect()
		l.spare = nil
	}
}
