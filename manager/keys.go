package manager

import (
	"context"
	"errors"
	"io"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/sealed"
	"github.com/skep-project/skep/manager/keys/datakey"
	"github.com/skep-project/skep/manager/store"
	raftv1 "github.com/skep-project/skep/proto/skep/raft/v1"
)

// keyringMachine is the state machine that activates a new data key together with the entry that
// selects it. So every later entry is encrypted with the new key.
type keyringMachine struct {
	countingMachine
	ring *sealed.Keyring
}

// Apply changes the state by one entry.
func (m keyringMachine) Apply(index uint64, clock int64, txs [][]byte) []error {
	errs := m.countingMachine.Apply(index, clock, txs)
	m.ring.RaiseActive(store.ActiveKey(m.Snapshot().Cluster()))
	return errs
}

// Restore replaces the state.
func (m keyringMachine) Restore(r io.Reader) error {
	err := m.countingMachine.Restore(r)
	if err == nil {
		m.ring.RaiseActive(store.ActiveKey(m.Snapshot().Cluster()))
	}
	return err
}

// newKeyRotator returns the rotator of the data keys.
func (m *Manager) newKeyRotator() *datakey.Rotator {
	a := raftAdapter{m}
	return datakey.New(datakey.Config{
		Self: m.cfg.Node, DB: m.db, Ring: m.cfg.Ring, KeyStore: m.cfg.Vault, Renew: m.raft.RewriteLog, Log: m.cfg.Log,
		Fetch: m.fetchKeyring, Report: m.reportKeys,
		Reachable: func(raftID uint64) bool {
			s := m.raft.Status()
			return raftID == s.RaftID || s.Progress[raftID].Active && a.responds(raftID)
		},
	})
}

// fetchKeyring requests the keyring from the other members, one after another, until take
// accepts a response.
func (m *Manager) fetchKeyring(ctx context.Context, take func(*raftv1.RingResponse) error) error {
	errs := []error{rpc.Errorf(errdefs.ErrUnavailable, "no other manager sent its data keys")}
	for _, p := range m.otherMembers() {
		conn, err := m.peerConns.connTo(p.Node, p.Address)
		if err == nil {
			ctx, stop := context.WithTimeout(ctx, fetchKeyringTimeout)
			var resp *raftv1.RingResponse
			if resp, err = raftv1.NewMembersClient(conn).Ring(ctx, &raftv1.RingRequest{}); err == nil {
				err = take(resp)
			}
			stop()
		}
		if err == nil {
			return nil
		}
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

// otherMembers returns the other managers from the cluster state, or from the join response
// while the state contains none. The new members are last.
func (m *Manager) otherMembers() []Peer {
	snap := m.store.Snapshot()
	var out []Peer
	for r := range snap.Members() {
		if node, err := id.FromBytes(r.GetNode()); err == nil && node != m.cfg.Node && !store.IsWitness(r) {
			out = append(out, Peer{RaftID: r.GetRaftId(), Node: node, Address: r.GetAddress()})
		}
	}
	if len(out) == 0 {
		out = append(out, m.cfg.Peers...)
	}
	return append(out, m.newMembers.after(snap.Index())...)
}

// reportKeys reports to the leader which data keys this manager has stored.
func (m *Manager) reportKeys(ctx context.Context, kept *raftv1.KeptRequest) error {
	ctx, stop := context.WithTimeout(ctx, leaderCallTimeout)
	defer stop()
	a := raftAdapter{m}
	if a.IsLeader() {
		return m.keys.RecordStored(ctx, m.cfg.Node, kept)
	}
	conn, err := a.Conn(ctx)
	if err != nil {
		return err
	}
	_, err = raftv1.NewMembersClient(conn).Kept(ctx, kept)
	return err
}

// fetchKeyringTimeout limits the request for one manager's keyring.
const fetchKeyringTimeout = leaderCallTimeout

// UnlockKey returns the cluster's unlock key and its number, as this manager has applied
// them. Both are zero if autolock is off.
func (m *Manager) UnlockKey() (key sealed.Secret, number uint64) {
	c := m.store.Snapshot().Cluster()
	return sealed.NewSecret(c.GetUnlockKey()), c.GetUnlockNumber()
}
