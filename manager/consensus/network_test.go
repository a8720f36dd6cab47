package consensus

import (
	"context"
	"errors"
	"io"
	"sync"
	"testing"

	"go.etcd.io/raft/v3/raftpb"
)

// network connects the members of one process. It delivers messages to running members.
type network struct {
	mu      sync.Mutex // guards the field below
	runners map[uint64]*Runner
}

// endpoint is the transport of one member on a network.
type endpoint struct {
	network *network
	wg      sync.WaitGroup
	id      uint64
}

func (e *endpoint) Run(ctx context.Context, h Handler) error {
	e.network.mu.Lock()
	e.network.runners[e.id] = h.(*Runner)
	e.network.mu.Unlock()
	<-ctx.Done()
	e.network.mu.Lock()
	delete(e.network.runners, e.id)
	e.network.mu.Unlock()
	e.wg.Wait()
	return nil
}

func (e *endpoint) Send(msgs []*raftpb.Message) {
	e.network.mu.Lock()
	defer e.network.mu.Unlock()
	from := e.network.runners[e.id]
	for _, m := range msgs {
		to := e.network.runners[m.GetTo()]
		if to == nil || from == nil {
			continue
		}
		if m.GetType() != raftpb.MsgSnap {
			_ = to.Step(context.Background(), m) // an error means a lost message, as on any network
			continue
		}
		e.wg.Go(func() {
			file, err := from.OpenSnapshot(m)
			if err == nil {
				err = errors.Join(to.ReceiveSnapshot(context.Background(), m, file), file.Close())
			}
			from.ReportSnapshot(m.GetTo(), err == nil)
		})
	}
}

// FetchSnapshot returns the newest snapshot of any other member.
func (e *endpoint) FetchSnapshot(_ context.Context, after uint64) (*raftpb.Snapshot, io.ReadCloser, error) {
	e.network.mu.Lock()
	defer e.network.mu.Unlock()
	for id, from := range e.network.runners {
		if id == e.id {
			continue
		}
		if snap, file, err := from.NewestSnapshot(after); snap != nil || err != nil {
			return snap, file, err
		}
	}
	return nil, nil, nil
}

func (*endpoint) SetPeer(uint64, string) {}
func (*endpoint) RemovePeer(uint64)      {}

// twoMembers prepares the directories of a first member and of one that joins it, on one network and with one keyring.
func twoMembers(t *testing.T, joining Machine) (peers *network, first, second Config) {
	t.Helper()
	peers = &network{runners: map[uint64]*Runner{}}
	first, second = testConfig(t, &testMachine{}), testConfig(t, joining)
	first.Transport, second.Transport = &endpoint{network: peers, id: first.RaftID}, &endpoint{network: peers, id: second.RaftID}
	second.Cluster, second.History, second.Ring = first.Cluster, first.History, first.Ring
	if err := errors.Join(Bootstrap(first, nil), JoinDir(second)); err != nil {
		t.Fatal(err)
	}
	return peers, first, second
}
