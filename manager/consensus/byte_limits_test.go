package consensus

import (
	"context"
	"testing"

	"go.etcd.io/raft/v3/raftpb"
)

func TestAFewLargeEntriesCauseASnapshot(t *testing.T) {
	t.Parallel()
	_, r, _, _ := singleMember(t, func(cfg *Config) { cfg.Machine, cfg.SnapshotBytes = &counting{}, 1<<20 })
	before := r.applied.get()
	for range 3 {
		if _, err := r.Propose(t.Context(), make([]byte, 400<<10)); err != nil {
			t.Fatal(err)
		}
	}
	untilSnapshot(t, r, before+3)
}

func TestTheInboxDropsLargeMessagesAtItsLimit(t *testing.T) {
	t.Parallel()
	i, m := newInbox(), &raftpb.Message{Entries: []*raftpb.Entry{{Data: make([]byte, inboxBytes/5*2)}}}
	if first, second, third := i.message(m), i.message(m), i.message(m); !first || !second || third {
		t.Errorf("the inbox accepts the messages: %v, %v, %v; want only the first two", first, second, third)
	}
	if i.take(false); !i.message(m) {
		t.Error("the empty inbox drops a message")
	}
}

func TestLargeProposalsWaitForRoomInTheInbox(t *testing.T) {
	t.Parallel()
	impatient, stop := context.WithCancel(t.Context())
	stop()
	i, p, accepted := newInbox(), &Proposal{tx: make([]byte, EntryBytes)}, 0
	for i.propose(impatient, p) == nil {
		accepted++
	}
	if want := maxQueuedBytes / EntryBytes; accepted != want {
		t.Errorf("the inbox accepts %d proposals, want %d", accepted, want)
	}
}
