package manager

import (
	"context"
	"log/slog"
	"time"

	"github.com/skep-project/skep/manager/store"
	raftv1 "github.com/skep-project/skep/proto/skep/raft/v1"
)

const (
	// leaderCallTimeout limits one attempt to update this member's address. addressRetryInterval is the wait
	// after a failed attempt.
	leaderCallTimeout    = 5 * time.Second
	addressRetryInterval = 2 * time.Second
)

// keepAddress keeps the address in this member's record current.
func (m *Manager) keepAddress(ctx context.Context) error {
	w := m.store.Watch(store.Key{Kind: store.KindMember})
	defer w.Close()
	lastErr := ""
	for {
		w.Take()
		var retry <-chan time.Time
		if err := m.updateAddress(ctx); err != nil && ctx.Err() == nil {
			retry = time.After(addressRetryInterval)
			if err.Error() != lastErr {
				lastErr = err.Error()
				m.cfg.Log.LogAttrs(ctx, slog.LevelInfo, "updating this manager's address failed, retrying", slog.String("addr", m.cfg.Address), slog.Any("err", err))
			}
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-w.C():
		case <-retry:
		}
	}
}

// updateAddress sends this member's address to the leader if the record has another one.
func (m *Manager) updateAddress(ctx context.Context) error {
	rec := m.store.Snapshot().Member(m.RaftID())
	if rec == nil || m.cfg.Address == "" || rec.GetAddress() == m.cfg.Address {
		return nil
	}
	ctx, stop := context.WithTimeout(ctx, leaderCallTimeout)
	defer stop()
	a := raftAdapter{m}
	if a.IsLeader() {
		return m.components.membership.SetAddress(ctx, m.cfg.Node, m.RaftID(), m.cfg.Address)
	}
	conn, err := a.Conn(ctx)
	if err != nil {
		return err
	}
	_, err = raftv1.NewMembersClient(conn).Move(ctx, &raftv1.MoveRequest{RaftId: m.RaftID(), Address: m.cfg.Address})
	return err
}
