package virtualtime

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// makeWitness makes a worker the witness, or ends that. As ctl does, it tries again while the managers do not know the
// version of a worker that has just joined.
func (h *host) makeWitness(of *host, witness bool) {
	h.c.t.Helper()
	req := &controlv1.UpdateNodeRequest{RequestId: requestID(), Ref: of.id.String(), Witness: &witness}
	h.c.until(10*time.Second, "the change of the witness", func() bool {
		ctx, stop := h.c.within(10 * time.Second)
		defer stop()
		_, err := h.control().UpdateNode(ctx, req)
		if err != nil && !errdefs.IsUnavailable(err) {
			h.c.t.Fatalf("witness %s %v: %v", of.name, witness, err)
		}
		return err == nil
	})
}

// member returns the state of a host in the raft group, as a manager shows it; nil if it is no member.
func (h *host) member(of *host) *controlv1.ManagerStatus {
	if n := h.nodesIfManager(); n != nil {
		return n[of.name].GetManager()
	}
	return nil
}

// awaitWitness waits until the witness responds and has a vote, or has none.
func (h *host) awaitWitness(of *host, votes bool) {
	h.c.t.Helper()
	h.c.until(time.Minute, "witness "+of.name, func() bool {
		m := h.member(of)
		return m.GetWitness() && m.GetVoter() == votes && m.GetReachability() == controlv1.ManagerStatus_REACHABILITY_REACHABLE
	})
}

// checkBlind checks that a host has no keyring and no log of a manager.
func (h *host) checkBlind() {
	h.c.t.Helper()
	for _, name := range []string{"keys/ring", "raft"} {
		if _, err := os.Stat(filepath.Join(h.disk, "state", name)); !os.IsNotExist(err) {
			h.c.t.Errorf("%s on the witness: %v, want none", name, err)
		}
	}
	if _, err := os.Stat(filepath.Join(h.disk, "state", "witness", "raft", "wal")); err != nil {
		h.c.t.Errorf("log of the witness: %v", err)
	}
}

// write creates a service, with retries for most.
func (h *host) write(name string, most time.Duration) time.Duration {
	h.c.t.Helper()
	return h.c.until(most, "a write of "+name, func() bool {
		_, err := h.create(time.Second, replicated(name, 1))
		return err == nil || errdefs.IsAlreadyExists(err) // the previous attempt may have succeeded
	})
}

// namesLeader checks that the first consistent answer of a manager after an election names the leader.
func (h *host) namesLeader() {
	h.c.t.Helper()
	var resp *controlv1.ListNodesResponse
	h.c.until(10*time.Second, "an answer of "+h.name, func() bool {
		ctx, stop := h.c.within(5 * time.Second)
		defer stop()
		var err error
		resp, err = h.control().ListNodes(ctx, &controlv1.ListNodesRequest{})
		return err == nil
	})
	if !slices.ContainsFunc(resp.GetNodes(), func(n *controlv1.NodeView) bool { return n.GetManager().GetLeader() }) {
		h.c.t.Errorf("%s answers without a leader", h.name)
	}
}

// TestTwoManagersAndAWitnessSurviveTheLossOfEither also loses the second manager after the first one
// missed entries. Then only the witness has them.
func TestTwoManagersAndAWitnessSurviveTheLossOfEither(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		ms := c.managers(2, &modelv1.ClusterSpec{SnapshotInterval: 50})
		w := c.workers(2, ms[0])[0]
		ms[0].makeWitness(w, true)
		ms[0].awaitWitness(w, true)
		w.checkBlind()
		for i, lost := range ms {
			rest := ms[1-i]
			lost.kill()
			rest.namesLeader()
			t.Logf("without %s, a write succeeds after %v", lost.name, rest.write("without-"+lost.name, 3*time.Second))
			lost.start()
			c.until(time.Minute, "both managers", func() bool {
				return rest.member(lost).GetReachability() == controlv1.ManagerStatus_REACHABILITY_REACHABLE
			})
		}
		ms[1].kill()
		ms[0].write("missed", 3*time.Second)
		for i := range 60 { // a snapshot and more
			ms[0].write("missed-"+string(rune('a'+i%26))+string(rune('a'+i/26)), 3*time.Second)
		}
		ms[0].kill()
		ms[1].start()
		ms[1].namesLeader() // the witness leads first
		t.Logf("after the return of m2, a write succeeds after %v", ms[1].write("after", 10*time.Second))
		if got := len(ms[1].tasks("missed", every)); got == 0 {
			t.Error("a service that m2 had missed is lost")
		}
		w.checkBlind()
		ms[0].start()
		ms[1].ready(4)
	})
}

// TestTheWitnessVotesBesideAnEvenNumberOfManagers promotes the witness itself in the end.
func TestTheWitnessVotesBesideAnEvenNumberOfManagers(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		ms := c.managers(1, nil)
		ws := c.workers(3, ms[0])
		w := ws[2]
		ms[0].makeWitness(w, true)
		ms[0].awaitWitness(w, false)
		for i, votes := range []bool{true, false} {
			if err := ms[0].update(ws[i], asManager, 0); err != nil {
				t.Fatal(err)
			}
			c.until(time.Minute, "the promotion", func() bool { return ms[0].member(ws[i]).GetVoter() })
			ms[0].awaitWitness(w, votes)
		}
		if err := ms[0].update(ws[1], asWorker, 0); err != nil {
			t.Fatal(err)
		}
		c.until(time.Minute, "the demotion", func() bool { return ms[0].member(ws[1]) == nil })
		if m := ms[0].member(w); !m.GetVoter() {
			t.Errorf("witness after the demotion = %v, want a voter", m)
		}
		raft := ms[0].member(w).GetRaftId()
		if err := ms[0].update(w, asManager, 0); err != nil {
			t.Fatal(err)
		}
		c.until(time.Minute, "the witness as a manager", func() bool {
			m := ms[0].member(w)
			return m.GetVoter() && !m.GetWitness() && m.GetRaftId() != raft
		})
		if _, err := os.Stat(filepath.Join(w.disk, "state", "witness")); !os.IsNotExist(err) {
			t.Errorf("log of the witness on the new manager: %v, want none", err)
		}
		ms[0].makeWitness(ws[1], true) // it has been a manager, so its data key must be replaced first
	})
}

// TestADataKeyIsReplacedOnlyWhenBothManagersHaveIt has one manager away when the key must be replaced.
// Then the other one is lost. The witness has the whole log, but the first manager must decrypt it.
func TestADataKeyIsReplacedOnlyWhenBothManagersHaveIt(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		ms := c.managers(2, nil)
		w := c.workers(1, ms[0])[0]
		ms[0].makeWitness(w, true)
		ms[0].awaitWitness(w, true)
		ms[1].kill()
		ms[0].autolock(true)
		unlock := ms[0].unlockKey().GetUnlockKey()
		c.throughout(20*time.Second, "the previous key in use", func() bool { return ms[0].record().GetDataKey().GetActive() <= 1 })
		ms[0].write("missed", 3*time.Second)
		ms[0].kill()
		ms[1].start()
		ms[1].write("after", 10*time.Second)
		if got := len(ms[1].tasks("missed", every)); got == 0 {
			t.Error("a service that m2 had missed is lost")
		}
		ms[0].start()
		ms[0].mustUnlock(unlock)
		c.until(time.Minute, "the next key on both managers", func() bool {
			active := ms[1].record().GetDataKey().GetActive()
			return active > 1 && ms[1].keyRotationComplete(active, 2)
		})
		active := ms[1].record().GetDataKey().GetActive()
		c.untilOnDisk(time.Minute, "only data under the next key on the witness", func() bool { return w.sealedOnlyWith(active) })
		w.checkBlind()
	})
}

// TestAForcedNewClusterDropsTheWitness loses the second manager and the witness, so that the first one has no
// quorum. When the witness returns alone, it cannot replace the managers. Then it joins the new history as a worker.
func TestAForcedNewClusterDropsTheWitness(t *testing.T) {
	inQuickBubble(t, func(t *testing.T, c *cluster) {
		ms := c.managers(2, nil)
		w := c.workers(1, ms[0])[0]
		ms[0].makeWitness(w, true)
		ms[0].awaitWitness(w, true)
		ms[1].kill()
		w.kill()
		c.until(10*time.Second, "the lost members in the error", func() bool {
			_, err := ms[0].create(5*time.Second, replicated("web", 1))
			lost := strings.Join(rpc.RefusalOf(err).GetNoQuorum().GetUnreachable(), ", ")
			return strings.Contains(lost, "m2 (") && strings.Contains(lost, w.name+" (") && strings.Contains(lost, ", the witness)")
		})

		ms[0].kill()
		w.start()
		c.until(time.Minute, "an error of the witness, which has no manager", func() bool { return w.info().GetError() != "" })
		if !w.info().GetWitness() {
			t.Errorf("info of the witness: %v, want that it is the witness", w.info())
		}
		force := func(h *host) error {
			ctx, stop := c.within(20 * time.Second)
			defer stop()
			_, err := h.local().Init(ctx, &localv1.InitRequest{AdvertiseAddr: h.addr, ListenAddr: h.addr, ForceNewCluster: true})
			return err
		}
		if err := force(w); !errdefs.IsFailedPrecondition(err) || !strings.Contains(rpc.HintOf(err), "restore a backup") {
			t.Errorf("new cluster from the witness: %v (hint %q), want a refusal with the way out", err, rpc.HintOf(err))
		}

		w.kill() // with it, the manager would have a quorum
		ms[0].start()
		if err := force(ms[0]); err != nil {
			t.Fatal(err)
		}
		w.start()
		c.until(time.Minute, "the former witness as a worker without a log", func() bool {
			_, err := os.Stat(filepath.Join(w.disk, "state", "witness"))
			return ms[0].state(w) == ready && os.IsNotExist(err) && !w.info().GetWitness()
		})
	})
}
