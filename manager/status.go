package manager

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/manager/identity"
	cav1 "github.com/skep-project/skep/proto/skep/ca/v1"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// RaftID returns the raft id of this member.
func (m *Manager) RaftID() uint64 { return m.raft.Status().RaftID }

// AwaitLeadership returns when this manager is the leader and ready to serve as one.
func (m *Manager) AwaitLeadership(ctx context.Context) error {
	return m.await(ctx, raftAdapter{m}.IsLeader)
}

// AwaitVote returns when this manager is a voter and its own state says so.
func (m *Manager) AwaitVote(ctx context.Context) error {
	return m.await(ctx, func() bool {
		return m.store.Snapshot().Member(m.RaftID()).GetVoter()
	})
}

// HasQuorum reports whether a quorum confirms a leader now. Without one it returns after quorumWait.
func (m *Manager) HasQuorum(ctx context.Context) bool { return m.awaitCommitted(ctx) == nil }

// ClusterSpec returns the settings of the swarm in this manager's state. The caller must not modify them.
func (m *Manager) ClusterSpec() *modelv1.ClusterSpec { return m.store.Snapshot().Cluster().GetSpec() }

// Leader returns the address and the keys of the leader in this manager's state, or nil if no known manager leads.
func (m *Manager) Leader() *cav1.Manager {
	snap := m.store.Snapshot()
	node := snap.Member(m.raft.Status().Leadership().Leader).GetNode()
	for _, entry := range identity.ManagerList(snap).GetManagers() {
		if bytes.Equal(entry.GetNode(), node) {
			return entry
		}
	}
	return nil
}

// HandOver transfers leadership to another manager, if this one is the leader. This
// manager continues to serve.
func (m *Manager) HandOver(ctx context.Context) error {
	return m.raft.TransferLeadership(ctx, "its host shuts down")
}

// await returns when ok returns true. It calls ok after every change of the raft status.
func (m *Manager) await(ctx context.Context, ok func() bool) error {
	for {
		changed := m.raft.Changed()
		if ok() {
			return nil
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-changed:
		}
	}
}

// Describe fills in the fields of "ctl info" that need no quorum.
func (m *Manager) Describe(out *localv1.InfoResponse) {
	a, s := raftAdapter{m}, m.raft.Status()
	out.Leader, out.Applied, out.OutOfContact = s.Leadership().Self, s.Applied, !s.InContact
	for _, v := range s.Voters {
		if v != s.RaftID && !a.responds(v) {
			name, since := a.unreachablePeer(v)
			out.UnreachableManagers = append(out.UnreachableManagers, name)
			out.UnreachableSince = append(out.UnreachableSince, since.UnixNano())
			if s.InContact && time.Since(since) >= refusalTime && m.refusesMembership(v) {
				out.Error = fmt.Sprintf(`two swarms run: this node has a quorum, but %s belongs to another swarm, in which this node is no manager; `+
					`keep one swarm, and on the managers of the other run "ctl swarm leave --force", then "ctl swarm join"`, name)
			}
		}
	}
	timing := m.raft.Timing()
	out.RaftTick, out.RaftHeartbeat, out.RaftElection = int64(timing.Tick), int64(timing.Heartbeat), int64(timing.Election)
	out.Error = cmp.Or(m.floorNotice(), out.GetError())
	if why := m.obstacle(); why != "" {
		out.State, out.Error = localv1.State_STATE_ERROR, why
	}
	if s.Failed != nil {
		out.State, out.Error = localv1.State_STATE_ERROR, s.Failed.Error()
	}
}

// refusalTime is longer than the time in which a manager loses contact with the quorum after its demotion.
const refusalTime = 5 * time.Second

// refusesMembership reports whether a voter answers that this manager is no member. A manager says so only after
// its own quorum has confirmed its state; the witness cannot.
func (m *Manager) refusesMembership(voter uint64) bool {
	return !m.isWitness(voter) && errdefs.IsPermissionDenied(m.transport.LastError(voter))
}
