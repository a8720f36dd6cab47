package sim

import (
	"time"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/consensus"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// announcementSteps is how long an agent waits for the acknowledgement before it restarts without a longer lease.
const announcementSteps = 40

// A restartLease is a lease that a host gets when the cluster state contains its length.
type restartLease struct {
	host   id.ID
	length time.Duration
	commit *consensus.Proposal
	give   func()
}

// announceRestart announces a restart of the agent of a host, as dispatch.sessions.announceStop does. The agent then
// stops for a number of steps.
func (w *ExclusiveWorld) announceRestart(h *host, steps int) {
	if w.now < h.noAgentTo || h.restartAt != 0 {
		return
	}
	at := w.now
	h.restartAt, h.restartSteps = at+announcementSteps, steps
	w.toLeader(h, func(m *member, age int) {
		l := w.leaders[m]
		if l == nil {
			return
		}
		snap := m.machine.Snapshot()
		ended := snap.LeaseEnded(h.id)
		lease, ok := l.leases.Restart(h.id, time.Duration(age)*stepTime, ended)
		if !ok {
			return
		}
		r := &restartLease{host: h.id, length: lease.Kill, give: func() {
			w.sendLater(func() {
				if w.confirm(h, at, lease.Stop, lease.Kill, ended); h.restartAt != 0 {
					h.restartAt = w.now
				}
			})
		}}
		if !w.WithoutRestartRecord {
			r.commit = w.recordRestart(m, h.id, max(lease.Kill, time.Duration(snap.Node(h.id).GetStatus().GetRestartLease())))
		}
		l.restarts = append(l.restarts, r)
	})
}

func (w *ExclusiveWorld) recordRestart(m *member, node id.ID, length time.Duration) *consensus.Proposal {
	status := &modelv1.NodeStatus{RestartLease: int64(length)}
	return w.proposeUnits(m, &logv1.Transaction{Units: []*logv1.Unit{{Operations: []*logv1.Operation{
		{Op: &logv1.Operation_NodeObservation{NodeObservation: &logv1.NodeObservation{Node: node.Bytes(), Status: status}}},
	}}}})
}

// giveRestartLeases gives the hosts the leases that are committed, as dispatch.aggregator.acknowledge does. Often the
// leader fails right after that.
func (w *ExclusiveWorld) giveRestartLeases(m *member, l *leader) {
	waiting := l.restarts
	l.restarts = nil
	for _, r := range waiting {
		done, err := result(&r.commit)
		switch recorded := time.Duration(m.machine.Snapshot().Node(r.host).GetStatus().GetRestartLease()); {
		case !done:
			l.restarts = append(l.restarts, r)
		case err == nil && (recorded >= r.length || w.WithoutRestartRecord):
			r.give()
			w.Restarts++
			if w.faulty() && w.rng.IntN(2) == 0 {
				w.Faults[RestartedTogether]++
				m.crash(1 + w.rng.IntN(40))
				return
			}
		}
	}
}

// forgetRestarts deletes the records of the leases that have ended.
func (w *ExclusiveWorld) forgetRestarts(m *member, l *leader) {
	for _, node := range l.leases.EndedRestarts() {
		w.recordRestart(m, node, 0)
	}
}
