package dispatch

import "bytes"

// isCurrent reports whether r comes from the node's newest session or a newer one. The
// agent's journal stores the counter of its sessions, so the counter orders them across
// reboots.
//
// A lower counter with another boot id means a lost journal or a clone. It counts only if
// the message is newer than the last one. An older message describes a session that ended
// with its host, from a manager that has not noticed that yet.
//
// With the same boot id, a lower counter counts if its session is opened a whole lease after the last heartbeat. The host
// has then returned to a snapshot with its memory.
func (l *leases) isCurrent(ls *lease, r livenessReport) bool {
	s := ls.status
	if r.session >= s.GetSession() {
		return true
	}
	sent := l.tickCount - int(r.age/leaseTick)
	if isClaim(s, r.boot) {
		return !r.ended && sent >= ls.lastHeartbeat
	}
	return !r.ended && r.opening && sent >= ls.lastHeartbeat+l.leaseTicks
}

// maxOlderLeases is the number of leases without a message of its newest session after which a node is Down, whatever
// its older sessions send. Such a node gets no confirmations, so it starts no tasks.
const maxOlderLeases = 6

// handleOlder lets a heartbeat of an older session keep its node from being Down for one lease. An agent keeps that
// session until a newer one is confirmed, and on a lossy network the newer one often fails after the leader has counted it.
// The heartbeat changes no status, and gets neither a confirmation nor an exclusive lease.
func (l *leases) handleOlder(ls *lease, r livenessReport) {
	if r.ended || r.opening || !bytes.Equal(r.boot, ls.status.GetBoot()) {
		return
	}
	sent := l.tickCount - int(r.age/leaseTick)
	limit := ls.lastHeartbeat + maxOlderLeases*l.leaseTicks
	ls.aliveUntil = max(ls.aliveUntil, min(sent+l.leaseTicks, limit))
}
