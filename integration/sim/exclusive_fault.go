package sim

import (
	"bytes"
	"encoding/binary"
	"errors"
	"math"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/manager/consensus"
	"github.com/skep-project/skep/manager/exclusive"
	"github.com/skep-project/skep/manager/store"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
)

// The kinds of fault that an ExclusiveWorld also counts in World.Faults.
const (
	LeaderPaused      Fault = "a paused leader was deposed"
	CutOneWay         Fault = "managers received nothing from others that they reached"
	JournalLost       Fault = "a host restarted without its journal"
	SettingsLowered   Fault = "the leases became shorter"
	RestartedTogether Fault = "the leader and the agent of a host with a container restarted together"
	BackupRestored    Fault = "all managers were lost, and a backup was restored"
)

// ExclusiveFaults lists these kinds.
var ExclusiveFaults = []Fault{LeaderPaused, CutOneWay, JournalLost, SettingsLowered, RestartedTogether, BackupRestored}

// exclusiveFault injects a random fault that concerns the hosts or the leader.
func (w *ExclusiveWorld) exclusiveFault() {
	w.takeBackup()
	if w.restoreAt != 0 && w.now >= w.restoreAt {
		w.restore()
	}
	if w.rng.Float64() > 0.01 {
		return
	}
	h, until := w.hosts[w.rng.IntN(len(w.hosts))], w.now+1+w.rng.IntN(400)
	switch w.rng.IntN(14) {
	case 0:
		h.isolatedTo = until
	case 1:
		h.deafTo = until
	case 2:
		h.muteTo = until
	case 3:
		h.stopAgent(until)
	case 4:
		h.stoppedTo = until
	case 5:
		for _, c := range h.containers {
			c.exited = true // the program fails
		}
	case 6, 7:
		w.pauseLeader()
	case 8:
		w.Faults[CutOneWay]++
		w.cutOneWay(w.rng, 20+w.rng.IntN(150))
	case 9:
		w.reboot(h, until)
	case 10:
		w.restartTogether()
	case 11, 12:
		w.announceRestart(h, 1+w.rng.IntN(1200))
	case 13:
		if w.rng.IntN(2) == 0 {
			w.loseManagers()
		}
	}
}

// pauseLeader pauses the leader, and separates it from the other managers until some time after that. When it continues, it
// still counts the heartbeats of its hosts, although the next leader may already start successors.
func (w *ExclusiveWorld) pauseLeader() {
	l := w.leader()
	if l == nil {
		return
	}
	w.Faults[LeaderPaused]++
	l.pausedTo = w.now + 40 + w.rng.IntN(120)
	w.healAt = l.pausedTo + 100
	clear(w.cut)
	for _, m := range w.members {
		if m != l {
			w.cut[pair(l.id, m.id)] = true
		}
	}
}

// stopAgent stops the agent of a host. The containers and their guards continue, but the next agent has no lease for new
// containers.
func (h *host) stopAgent(until int) {
	if h.removed {
		until = math.MaxInt
	}
	h.session, h.restartAt = session{}, 0
	h.noAgentTo, h.stop, h.kill, h.ended = until, 0, 0, 0
}

// reboot restarts a host, sometimes with an empty journal.
func (w *ExclusiveWorld) reboot(h *host, until int) {
	h.stopAgent(until)
	h.stoppedTo = until
	for _, c := range h.containers {
		c.exited = true
	}
	if w.rng.IntN(2) == 0 {
		w.Faults[JournalLost]++
		clear(h.containers)
		h.history, h.index, h.assigned = "", 0, nil
	}
}

// restartTogether restarts the leader and the agent of a host with a container at the same time.
func (w *ExclusiveWorld) restartTogether() {
	m := w.leader()
	for _, h := range w.hosts {
		if m == nil || !w.executes(h) || !h.hasContainer() {
			continue
		}
		w.Faults[RestartedTogether]++
		m.crash(1 + w.rng.IntN(40))
		h.stopAgent(w.now + 1 + w.rng.IntN(100))
		return
	}
}

func (h *host) hasContainer() bool {
	for _, c := range h.containers {
		if !c.exited {
			return true
		}
	}
	return false
}

// takeBackup sometimes replaces the backup by the state of the leader.
func (w *ExclusiveWorld) takeBackup() {
	m := w.leader()
	if w.now%250 != 0 || m == nil || !m.core.Status().LeaderReady || m.machine.Snapshot().Service(exclusiveService) == nil || w.rng.IntN(3) == 0 {
		return
	}
	var state bytes.Buffer
	if err := m.machine.Snapshot().Encode(&state); err != nil {
		w.fail("back up: %v", err)
	}
	w.backup = state.Bytes()
}

// restoreTime is the number of steps before the end of the faults in which no managers are lost: until then, a backup is
// restored.
const restoreTime = 600

// loseManagers loses all managers for good. If leases were longer than in the backup, the operator first waits for their
// end, as the guide demands.
func (w *ExclusiveWorld) loseManagers() {
	if w.backup == nil || w.restoreAt != 0 || w.now > w.opt.Steps-restoreTime {
		return
	}
	var longest time.Duration
	for _, m := range w.members {
		longest = max(longest, exclusive.Wait(m.machine.Snapshot().Cluster(), nil))
		m.core, m.downTo = nil, math.MaxInt
	}
	w.restoreAt = w.now + 1 + w.rng.IntN(100)
	if longest > exclusive.Wait(w.readBackup().Snapshot().Cluster(), nil) {
		w.restoreAt += int(longest / stepTime)
	}
}

func (w *ExclusiveWorld) readBackup() *store.Store {
	s := store.New()
	if err := s.Restore(bytes.NewReader(w.backup)); err != nil {
		w.fail("read the backup: %v", err)
	}
	return s
}

// restore starts a new history with the state of the backup, as manager.Restore does. The other managers have joined.
func (w *ExclusiveWorld) restore() {
	w.restoreAt = 0
	w.Faults[BackupRestored]++
	w.nextID++
	binary.BigEndian.PutUint64(w.history[8:], w.nextID)
	s := w.readBackup()
	c := proto.CloneOf(s.Snapshot().Cluster())
	c.History = w.history.Bytes()
	tx, err := proto.Marshal(&logv1.Transaction{Units: []*logv1.Unit{{Operations: []*logv1.Operation{{Op: &logv1.Operation_PutCluster{PutCluster: c}}}}}})
	index := consensus.FirstIndex(s.Snapshot().Index(), time.Unix(0, w.clock))
	if err = errors.Join(append(s.Apply(index, w.clock, [][]byte{tx}), err)...); err != nil {
		w.fail("restore: %v", err)
	}
	var state bytes.Buffer
	if err := s.Snapshot().Encode(&state); err != nil {
		w.fail("restore: %v", err)
	}
	w.replaceMembers(index, state.Bytes())
}
