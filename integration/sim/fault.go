package sim

import (
	"encoding/binary"
	"math/rand/v2"

	"github.com/skep-project/skep/manager/consensus"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	"google.golang.org/protobuf/proto"
)

// A Fault is a kind of fault.
type Fault string

// The kinds of fault that World.Faults counts.
const (
	Crashed      Fault = "a member crashed"
	DiskHung     Fault = "a disk hung"
	Partitioned  Fault = "the network was partitioned"
	DiskReadOnly Fault = "a disk became read-only"
	DiskFull     Fault = "a write failed on a full disk"
	LogEndLost   Fault = "a leader lost the end of its log"
	WholeLogLost Fault = "a leader lost its whole log"
	SiteOff      Fault = "a site was off for weeks"
	AllRestarted Fault = "all members restarted"
)

// AllFaults lists the kinds of fault.
var AllFaults = []Fault{Crashed, DiskHung, Partitioned, DiskReadOnly, DiskFull, LogEndLost, WholeLogLost, SiteOff, AllRestarted}

// chance reports whether a fault with this probability happens now. It uses a random
// number only if the fault is enabled, so that new kinds do not change existing seeds.
func (w *World) chance(p float64) bool { return p > 0 && w.rng.Float64() < p }

// fault injects random faults and ends earlier ones.
func (w *World) fault() {
	w.swarmFault()
	for _, m := range w.members {
		switch {
		case !m.alive() && w.now >= m.downTo && !m.lostEntries:
			m.restart()
		case m.alive() && w.chance(m.readOnlyDisk()):
			w.Faults[DiskReadOnly]++
			m.failLog(1 + w.rng.IntN(200))
		case m.alive() && w.chance(w.opt.FullDisk):
			m.fillDisk(20 + w.rng.IntN(200))
		case m.alive() && w.rng.Float64() < w.opt.Crash:
			w.Faults[Crashed]++
			m.crash(1 + w.rng.IntN(100))
		case m.alive() && w.rng.Float64() < w.opt.Stall:
			w.Faults[DiskHung]++
			m.stall = w.now + w.rng.IntN(60)
		case m.alive() && w.rng.Float64() < w.opt.Crash/4:
			m.core.Transfer("")
		case m.alive() && w.chance(w.opt.Pause):
			m.pausedTo = w.now + 20 + w.rng.IntN(150)
		}
	}
	if w.now >= w.healAt && len(w.cut)+len(w.cutTo) > 0 {
		clear(w.cut)
		clear(w.cutTo)
	}
	if w.rng.Float64() < w.opt.Partition {
		w.partition()
	}
	if w.rng.Float64() < w.opt.Change {
		w.change()
	}
	if w.rng.Float64() < w.opt.Partition {
		w.reportPeerGone()
	}
}

// partition splits the network into two groups, or cuts some pairs of members.
func (w *World) partition() {
	w.Faults[Partitioned]++
	clear(w.cut)
	w.healAt = w.now + 10 + w.rng.IntN(150)
	side := map[uint64]bool{}
	for _, m := range w.members {
		side[m.id] = w.rng.IntN(2) == 0
	}
	one := w.rng.IntN(3) == 0
	for i, a := range w.members {
		for _, b := range w.members[:i] {
			if one && w.rng.IntN(3) == 0 || !one && side[a.id] != side[b.id] {
				w.cut[pair(a.id, b.id)] = true
			}
		}
	}
}

// cutOneWay loses all messages from some members to some others, but not those in the other direction.
func (w *World) cutOneWay(rng *rand.Rand, steps int) {
	w.healAt = w.now + steps
	for _, a := range w.members {
		for _, b := range w.members {
			if a != b && rng.IntN(3) == 0 {
				w.cutTo[[2]uint64{a.id, b.id}] = true
			}
		}
	}
}

// replaceMembers starts new members with a state that ends at an index. The former ones never return.
func (w *World) replaceMembers(index uint64, state []byte) {
	var voters []uint64
	for range w.members {
		w.nextID++
		voters = append(voters, w.nextID)
	}
	w.members, w.net = nil, nil
	clear(w.leaders) // the terms begin again, but no index is used twice
	for _, raftID := range voters {
		m := &member{w: w, id: raftID, disk: diskContent{files: map[string][]byte{}}}
		m.disk.begin(w, voters, index, state)
		m.boot()
		w.members = append(w.members, m)
	}
}

// reportPeerGone reports to a random member that its leader's process is dead. This may be wrong.
func (w *World) reportPeerGone() {
	if m := w.members[w.rng.IntN(len(w.members))]; m.alive() {
		m.core.PeerGone(m.core.Status().Leader)
	}
}

// change makes the leader propose a random membership change. The leader may refuse it.
func (w *World) change() {
	l := w.leader()
	if l == nil || l.witness {
		return
	}
	st := l.core.Status()
	if w.opt.SwitchWitness && w.rng.IntN(2) == 0 {
		if ch, due := w.switchWitness(st); due {
			w.Switched++
			w.propose(l, ch)
		}
		return
	}
	var ch consensus.Change
	switch {
	case len(st.Learners) > 0 && w.rng.IntN(4) > 0:
		ch = consensus.Change{Kind: consensus.Promote, RaftID: st.Learners[w.rng.IntN(len(st.Learners))]}
	case len(st.Voters)+len(st.Learners) < 5:
		w.nextID++
		ch = consensus.Change{Kind: consensus.AddLearner, RaftID: w.nextID}
		w.members = append(w.members, newMember(w, w.nextID, nil, false))
	case len(st.Voters) > 3:
		ch = consensus.Change{Kind: consensus.Remove, RaftID: st.Voters[w.rng.IntN(len(st.Voters))]}
		if m := w.member(ch.RaftID); m != nil && m.witness {
			return
		}
	default:
		return
	}
	w.Changes++
	w.propose(l, ch)
}

// propose makes the leader m propose a membership change.
func (w *World) propose(m *member, ch consensus.Change) {
	w.nextTx++
	nonce := binary.BigEndian.AppendUint64([]byte("nonce---"), w.nextTx)
	tx, err := proto.Marshal(&logv1.Transaction{})
	if err != nil {
		w.fail("encode a change: %v", err)
	}
	m.core.ProposeChange(ch, nonce, consensus.NewProposal(tx), w.clock)
}

// heal ends all faults.
func (w *World) heal() {
	clear(w.cut)
	clear(w.cutTo)
	w.offTo = 0
	for _, m := range w.members {
		m.stall, m.fullTo, m.pausedTo = 0, 0, 0
		if !m.alive() && !m.lostEntries {
			m.restart()
		}
	}
}
