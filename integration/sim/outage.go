package sim

import (
	"slices"
	"time"

	"github.com/skep-project/skep/manager/consensus"
	"go.etcd.io/raft/v3/raftpb"
)

// stepTime is the time that one step takes.
const stepTime = 50 * time.Millisecond

// A site is off for weeksOff, which take offSteps steps.
const (
	weeksOff = 21 * 24 * time.Hour
	offSteps = 120
)

// swarmFault injects the faults that affect more than one member, or the leader.
func (w *World) swarmFault() {
	if w.chance(w.opt.SiteOff) && w.now >= w.offTo {
		w.powerOffSite()
	}
	if w.chance(w.opt.RestartAll) {
		w.Faults[AllRestarted]++
		back := 1 + w.rng.IntN(20)
		for _, m := range w.members {
			m.powerOff(back)
		}
	}
	if w.chance(w.opt.LostLog) {
		w.loseLog()
	}
	w.recoverLostLogs()
}

// powerOffSite turns off all members, or some of them, for three weeks. The others go on.
func (w *World) powerOffSite() {
	w.offTo = w.now + offSteps
	all := w.rng.IntN(2) == 0
	for _, m := range w.members {
		if all || w.rng.IntN(2) == 0 {
			m.powerOff(offSteps)
		}
	}
}

// advanceClock advances the clock by one step. While a site is off, three weeks pass.
func (w *World) advanceClock() {
	w.clock += int64(stepTime)
	if w.offTo == 0 {
		return
	}
	if w.now < w.offTo {
		w.clock += int64(weeksOff) / offSteps
		return
	}
	w.offTo = 0
	w.Faults[SiteOff]++
}

// powerOff ends the member's process, if it runs, for at least back steps.
func (m *member) powerOff(back int) {
	if m.alive() {
		m.crash(back)
		return
	}
	m.logFailed, m.downTo = false, max(m.downTo, m.w.now+back)
}

// fillDisk fills the member's disk for the given number of steps. A few more entries fit. A
// leader transfers its leadership, as a manager does before it runs out of space.
func (m *member) fillDisk(steps int) {
	m.fullTo, m.room = m.w.now+steps, m.w.rng.IntN(10)
	if m.core.Status().Leading {
		m.core.Transfer("its disk is nearly full")
	}
}

func (m *member) diskFull() bool { return m.w.now < m.fullTo }

// fits reports whether the disk has room for an append, and uses that room.
func (m *member) fits(a *consensus.Append) bool {
	if m.diskFull() {
		m.room -= len(a.Entries)
	}
	return !m.diskFull() || m.room >= 0
}

// lostLog describes a member whose disk lost data that the member had acknowledged.
type lostLog struct {
	lostEntries bool   // the member is down, and its log lacks entries
	lostTerm    uint64 // the term in which it led
	mustRejoin  bool   // it has reported the loss
	// markedTerm and markedCommit are the high-water mark, which is in a file of its own.
	markedTerm, markedCommit uint64
}

// lostWrites is the largest number of writes that a disk loses at the end of a log.
const lostWrites = 60

// remember keeps the current content, for a disk that loses its last writes.
func (c *diskContent) remember() {
	old := *c
	old.before = nil
	c.before = append(c.before, old)
	if len(c.before) > lostWrites {
		c.before = c.before[1:]
	}
}

// last returns the index at which the log on the disk ends.
func (c *diskContent) last() uint64 {
	if n := len(c.ents); n > 0 {
		return c.ents[n-1].GetIndex()
	}
	return c.snap.GetMetadata().GetIndex()
}

// writeMark writes the high-water mark once a second, as consensus.Runner does.
func (m *member) writeMark() {
	if m.w.now%int(time.Second/stepTime) == 0 {
		m.markedTerm, m.markedCommit = m.disk.hs.GetTerm(), min(m.disk.hs.GetCommit(), m.disk.last())
	}
}

// loseLog ends the leader and deletes its log, or the last writes of it. It does nothing
// while another such member is in the group: the two could be needed for a quorum.
func (w *World) loseLog() {
	l := w.leader()
	if l == nil || l.witness || len(l.core.Status().Voters) < 3 {
		return
	}
	if slices.ContainsFunc(w.members, func(m *member) bool { return m.lostEntries && l.hasMember(m) }) {
		return
	}
	l.lostTerm = l.core.Status().Term
	l.crash(0)
	l.lostEntries = true
	if w.rng.IntN(3) == 0 {
		w.Faults[WholeLogLost]++
		l.disk, l.mustRejoin = diskContent{hs: &raftpb.HardState{}, files: map[string][]byte{}}, true
		return
	}
	w.Faults[LogEndLost]++
	if n := len(l.disk.before); n > 0 {
		l.disk = l.disk.before[w.rng.IntN(n)]
	}
}

// hasMember reports whether o belongs to the group, as m knows it.
func (m *member) hasMember(o *member) bool {
	st := m.core.Status()
	return slices.Contains(st.Voters, o.id) || slices.Contains(st.Learners, o.id)
}

// recoverLostLogs starts a member that lost entries after the others have elected a leader.
// If the member detects the loss, the leader removes it from the group.
func (w *World) recoverLostLogs() {
	l := w.leader()
	if l == nil || l.witness || !l.core.Status().LeaderReady {
		return
	}
	for _, m := range w.members {
		if !m.lostEntries || l.core.Status().Term <= m.lostTerm {
			continue
		}
		if !m.mustRejoin && !m.rolledBack() {
			m.lostEntries = false
			m.restart()
			continue
		}
		m.mustRejoin = true
		if w.now%20 == 0 && l.hasMember(m) {
			w.propose(l, consensus.Change{Kind: consensus.Remove, RaftID: m.id})
		}
	}
}

// rolledBack reports whether the log lacks entries or a term that the hard state or the
// high-water mark refers to. A manager does not start with such a log (disk.Open).
func (m *member) rolledBack() bool {
	last := m.disk.last()
	return last < m.disk.hs.GetCommit() || last < m.markedCommit || m.disk.hs.GetTerm() < m.markedTerm
}
