package virtualtime

import (
	"bytes"
	"crypto/rand"
	"errors"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/skep-project/skep/ca/keystore"
	"github.com/skep-project/skep/internal/sealed"
	"github.com/skep-project/skep/manager/consensus/disk"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
	raftv1 "github.com/skep-project/skep/proto/skep/raft/v1"
)

// changeLog replaces a text by another one of the same length in the log of a stopped manager. After its start the manager has
// another state than the others, as after a bug in apply.
func (h *host) changeLog(from, to string) {
	h.c.t.Helper()
	must := func(err error) {
		if err != nil {
			h.c.t.Fatalf("change the log of %s: %v", h.name, err)
		}
	}
	dir, err := os.OpenRoot(filepath.Join(h.disk, "state", "keys"))
	must(err)
	defer dir.Close()
	keys, err := keystore.Open(dir)
	must(err)
	stored, err := keys.LoadRing()
	must(err)
	ring, err := sealed.KeyringFromProto(stored)
	must(err)
	log, st, err := disk.Open(filepath.Join(h.disk, "state", "raft"), slog.New(slog.DiscardHandler))
	must(err)
	cluster, history := mustID(h.c.t, st.Meta.GetCluster()), mustID(h.c.t, st.Meta.GetHistory())
	for _, e := range st.Entries {
		entry, err := sealed.Open(ring, cluster, history, e.GetData())
		if err != nil {
			continue // an empty entry or a membership change
		}
		for i, tx := range entry.GetTransactions() {
			entry.Transactions[i] = bytes.ReplaceAll(tx, []byte(from), []byte(to))
		}
		sealer, err := sealed.NewTermSealer(ring, cluster, history, entry.GetTerm(), entry.GetProposer(), rand.Reader)
		must(err)
		e.Data, err = sealer.Seal(entry)
		must(err)
	}
	must(errors.Join(log.Save(st.HardState, st.Entries), log.Close()))
}

// hasService reports whether the manager answers, and has the service in its own state.
func (h *host) hasService(name string) bool {
	ctx, stop := h.c.within(5 * time.Second)
	defer stop()
	_, err := h.control().GetService(ctx, &controlv1.GetServiceRequest{Ref: name})
	return err == nil
}

// compareStates makes the leader compare the states now instead of within an hour. It does that after it has sent its state.
func (h *host) compareStates(leader *host) {
	h.c.t.Helper()
	ctx, stop := h.c.within(10 * time.Second)
	defer stop()
	cc := h.thief().conn(leader)
	defer cc.Close()
	stream, err := raftv1.NewReplicasClient(cc).GetState(ctx, &raftv1.GetStateRequest{})
	for err == nil {
		_, err = stream.Recv()
	}
	if !errors.Is(err, io.EOF) {
		h.c.t.Fatalf("get the state of %s: %v", leader.name, err)
	}
}

// TestAManagerWhoseStateDiffersKeepsItsLogAndItsVote uses the groups that cannot spare a manager: without it, the leader would have
// the only readable copy of the log.
func TestAManagerWhoseStateDiffersKeepsItsLogAndItsVote(t *testing.T) {
	t.Parallel()
	for name, witness := range map[string]bool{"two managers": false, "two managers and a witness": true} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, c *cluster) {
				ms := c.managers(2, &modelv1.ClusterSpec{})
				if witness {
					w := c.workers(1, ms[0])[0]
					ms[0].makeWitness(w, true)
					ms[0].awaitWitness(w, true)
				}
				ms[0].write("right", 3*time.Second)
				leader, other := ms[0], ms[1]
				c.until(time.Second, "the service on both managers", func() bool { return other.hasService("right") })
				other.kill()
				other.await()
				other.changeLog("right", "wrong")
				other.start()
				c.until(time.Minute, "a state that differs", func() bool { return other.hasService("wrong") })
				c.until(time.Second, leader.name+" leads", leader.leads) // of two managers, it can have lost its quorum meanwhile

				member, begin := leader.member(other).GetRaftId(), time.Now()
				other.compareStates(leader)
				c.throughout(5*time.Second, "the vote of "+other.name, func() bool {
					m := leader.member(other)
					return leader.leads() && m.GetRaftId() == member && m.GetVoter() && m.GetReachability() == controlv1.ManagerStatus_REACHABILITY_REACHABLE
				})
				if found := c.log.since(begin, "state of a manager differs from the leader's"); len(found) != 1 || leader.member(other).GetStateDiffersSince() != 0 {
					t.Errorf("%d differences were found, and the member is %v; want one that has ended", len(found), leader.member(other))
				}
				leader.write("later", time.Second)

				other.kill()
				other.start()
				c.until(time.Minute, "the leader's state after a restart", func() bool { return other.hasService("later") })
				if witness {
					leader.kill()
					other.write("alone", 10*time.Second)
				}
				if !other.hasService("right") || other.hasService("wrong") {
					t.Errorf("%s does not have the state of the leader", other.name)
				}
			})
		})
	}
}
