package wire

import (
	"context"
	"log/slog"
	"net"
	"strings"
	"sync"
	"testing"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	raftv1 "github.com/skep-project/skep/proto/skep/raft/v1"
	rpcv1 "github.com/skep-project/skep/proto/skep/rpc/v1"
)

// A machine runs a transport on the loopback interface.
type machine struct {
	*Transport
	received *testHandler
	powerOff func()
}

func startMachine(t *testing.T, raftID uint64, boot string) *machine {
	t.Helper()
	lis, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	m := &machine{received: &testHandler{}, Transport: New(Config{
		RaftID: raftID, Address: lis.Addr().String(), Log: slog.New(slog.DiscardHandler),
		Hello: func() *rpcv1.Hello { return &rpcv1.Hello{Boot: []byte(boot)} },
		Dial: func(_ context.Context, _ uint64, address string) (*grpc.ClientConn, error) {
			return grpc.NewClient("passthrough:///"+address, grpc.WithTransportCredentials(insecure.NewCredentials()))
		},
	})}
	m.handler = m.received // Run also sets it, but maybe after the first call
	srv := grpc.NewServer()
	raftv1.RegisterRaftServer(srv, m.Server())
	ctx, stop := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	wg.Go(func() { _ = srv.Serve(lis) })
	wg.Go(func() { _ = m.Run(ctx, m.received) })
	m.powerOff = func() {
		srv.Stop()
		stop()
		wg.Wait()
	}
	t.Cleanup(m.powerOff)
	return m
}

// awaitExchange waits until a vote of each machine has reached the other one.
func awaitExchange(t *testing.T, a, b *machine) {
	t.Helper()
	for from, to := range map[*machine]*machine{a: b, b: a} {
		count := func() int {
			to.received.mu.Lock()
			defer to.received.mu.Unlock()
			return len(to.received.steps)
		}
		before := count()
		until(t, func() bool {
			from.Send([]*raftpb.Message{{Type: raftpb.MsgVoteResp.Enum(), From: &from.cfg.RaftID, To: &to.cfg.RaftID}})
			return count() > before
		})
	}
}

func refusedAsClone(err error) bool {
	return err != nil && strings.Contains(err.Error(), "two machines")
}

func TestACloneGetsNeitherTheAddressNorTheVoteOfAMember(t *testing.T) {
	t.Parallel()
	leader, original, clone := startMachine(t, 1, "leader"), startMachine(t, 2, "original"), startMachine(t, 2, "clone")
	leader.SetPeer(2, original.cfg.Address)
	clone.SetPeer(1, leader.cfg.Address) // before the original, as at a manager that has just started
	until(t, func() bool { return refusedAsClone(clone.LastError(1)) })
	original.SetPeer(1, leader.cfg.Address)
	awaitExchange(t, leader, original)

	original.powerOff()
	if err := leader.admit(t.Context(), 2, []byte("clone"), clone.cfg.Address); !refusedAsClone(err) {
		t.Errorf("the clone while the original restarts: %v, want a refusal", err)
	}
}

func TestAMemberThatHasMovedIsAdmitted(t *testing.T) {
	t.Parallel()
	leader, before := startMachine(t, 1, "leader"), startMachine(t, 2, "before")
	leader.SetPeer(2, before.cfg.Address)
	before.SetPeer(1, leader.cfg.Address)
	awaitExchange(t, leader, before)
	after := startMachine(t, 2, "after")
	before.powerOff()
	after.SetPeer(1, leader.cfg.Address)
	awaitExchange(t, leader, after)
}

func TestTheMachineAtTheRecordedAddressDisplacesAClone(t *testing.T) {
	t.Parallel()
	leader, original, clone := startMachine(t, 1, "leader"), startMachine(t, 2, "original"), startMachine(t, 2, "clone")
	clone.SetPeer(1, leader.cfg.Address) // the leader has no record to ask
	awaitExchange(t, leader, clone)
	leader.SetPeer(2, original.cfg.Address)
	original.SetPeer(1, leader.cfg.Address)
	awaitExchange(t, leader, original)
	until(t, func() bool {
		clone.Send([]*raftpb.Message{{Type: raftpb.MsgVoteResp.Enum(), From: new(uint64(2)), To: new(uint64(1))}})
		return refusedAsClone(clone.LastError(1))
	})
}

func TestTheRecordAppliesAgainWhenAnAddressFailsAfterItsStream(t *testing.T) {
	t.Parallel()
	leader, original, other := startMachine(t, 1, "leader"), startMachine(t, 2, "original"), startMachine(t, 2, "other")
	leader.SetPeer(2, original.cfg.Address)
	forget := leader.setStreamAddress(2, other.cfg.Address)
	until(t, func() bool { return leader.Connected(2) })
	forget()
	other.powerOff()
	until(t, func() bool {
		leader.mu.Lock()
		defer leader.mu.Unlock()
		return leader.peers[2].address == original.cfg.Address
	})
}
