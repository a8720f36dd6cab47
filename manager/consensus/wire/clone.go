package wire

import (
	"bytes"
	"context"
	"fmt"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/clusterspec"
	raftv1 "github.com/skep-project/skep/proto/skep/raft/v1"
)

// askBootTimeout limits the question which machine answers at the recorded address of a member. After it, the member
// counts as moved. It is well below helloTimeout, because the peer waits for the hello meanwhile.
const askBootTimeout = 2 * time.Second

// machines identifies the machines that use the raft id of one member, by the boot ids of their kernels.
type machines struct {
	// member is the machine whose messages count. It is empty until a hello has named one.
	member []byte
	// clone is the last machine that was refused, because another one answered at the recorded address at cloneSeenAt.
	clone       []byte
	cloneSeenAt time.Time
}

// admit returns an error if a stream comes from a clone of a member. A new boot id or address can also mean that the
// host was restarted or moved. So the machine that answers at the recorded address is the member, and any machine is
// if none answers there.
func (t *Transport) admit(ctx context.Context, raftID uint64, boot []byte, address string) error {
	t.mu.Lock()
	record, known := t.records[raftID], t.machines[raftID]
	t.mu.Unlock()
	unchanged := bytes.Equal(known.member, boot) || len(known.member) == 0 && address == record
	var answering []byte
	if !unchanged && record != "" && len(boot) > 0 {
		answering = t.askBoot(ctx, raftID, record)
	}
	if err := ctx.Err(); err != nil { // the question was not asked to its end
		return err
	}

	t.mu.Lock()
	defer t.mu.Unlock()
	known = t.machines[raftID]
	switch {
	case len(answering) > 0 && !bytes.Equal(answering, boot):
		t.machines[raftID] = machines{member: answering, clone: boot, cloneSeenAt: time.Now()}
		return errClone(raftID)
	case len(answering) == 0 && !unchanged && bytes.Equal(known.clone, boot) && time.Since(known.cloneSeenAt) < clusterspec.CloneWait:
		return errClone(raftID) // the original may only be restarting
	}
	known.member = boot
	t.machines[raftID] = known
	return nil
}

// askBoot returns the boot id of the machine that answers as a member at an address, or nil. Its stream has no address, so
// that the peer does not ask back.
func (t *Transport) askBoot(ctx context.Context, raftID uint64, address string) []byte {
	ctx, stop := context.WithTimeout(ctx, askBootTimeout)
	defer stop()
	conn, err := t.cfg.Dial(ctx, raftID, address)
	if err != nil {
		return nil
	}
	defer conn.Close()
	s, err := raftv1.NewRaftClient(conn).Stream(ctx)
	if err != nil {
		return nil
	}
	_ = s.Send(&raftv1.StreamRequest{Hello: t.cfg.Hello(), From: t.cfg.RaftID, To: raftID}) // Recv fails too
	answer, err := s.Recv()
	if err != nil {
		return nil
	}
	return answer.GetHello().GetBoot()
}

// setAnswering records the machine that has answered the stream of p.
func (t *Transport) setAnswering(p *peer, boot []byte) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.peers[p.id] == p {
		known := t.machines[p.id]
		known.member = boot
		t.machines[p.id] = known
	}
}

// checkMachine returns an error if another machine has become the member since a stream was admitted.
func (t *Transport) checkMachine(raftID uint64, boot []byte) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if member := t.machines[raftID].member; len(member) > 0 && !bytes.Equal(member, boot) {
		return errClone(raftID)
	}
	return nil
}

func errClone(raftID uint64) error {
	return fmt.Errorf("two machines use the identity of member %016x, and the other one keeps it: %w", raftID, errdefs.ErrFailedPrecondition)
}
