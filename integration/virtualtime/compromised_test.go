package virtualtime

import (
	"strings"
	"testing"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/ca"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// declareCompromised declares a manager compromised.
func (h *host) declareCompromised(who *host, remove bool) *controlv1.CondemnNodeResponse {
	h.c.t.Helper()
	ctx, stop := h.c.within(30 * time.Second)
	defer stop()
	var resp *controlv1.CondemnNodeResponse
	var err error
	req := &controlv1.CondemnNodeRequest{RequestId: requestID(), Ref: who.name, Remove: remove}
	h.c.until(time.Second, "an answer that ctl does not retry", func() bool {
		resp, err = h.control().CondemnNode(ctx, req)
		return !errdefs.IsUnavailable(err)
	})
	if err != nil {
		h.c.t.Fatalf("declare %s compromised at %s: %v", who.name, h.name, err)
	}
	return resp
}

// loseLeader kills the leader among the managers and restarts it. The manager unlocks
// with the unlock key from the time of the kill, or with the next one if it had received
// that.
func (c *cluster) loseLeader(ms []*host) {
	c.t.Helper()
	for i, m := range ms {
		if !m.info().GetLeader() {
			continue
		}
		key := m.unlockKey().GetUnlockKey()
		m.kill()
		time.Sleep(3 * time.Second)
		m.start()
		if m.unlock(key) != nil {
			m.mustUnlock(ms[(i+1)%len(ms)].unlockKey().GetUnlockKey())
		}
		return
	}
	c.t.Error("no manager leads, want one")
}

// recoveryComplete reports whether a compromise recovery has ended and no other is in progress.
func (h *host) recoveryComplete() bool {
	v := h.root()
	return v != nil && v.GetCondemnation() == nil && v.GetCondemned() != nil
}

// checkIssuers fails the test unless every node's certificate is signed by the only
// root. Locked managers do not show their certificate.
func (c *cluster) checkIssuers(via *host) {
	c.t.Helper()
	root := ca.RootDigest(via.root().GetCertificates()[0])
	for name, n := range via.nodes() {
		if string(n.GetNode().GetCurrent().GetIssuer()) != string(root[:]) {
			c.t.Errorf("%s has a certificate of another root CA", name)
		}
	}
}

// secrets returns the secrets that a manager knows, as far as the API returns them.
func (h *host) secrets() map[string]string {
	return map[string]string{
		"root": string(h.root().GetCertificates()[0]), "worker token": h.defaultToken(), "unlock key": h.unlockKey().GetUnlockKey(),
	}
}

// TestCompromiseRecoveryReplacesAllKeys tests the recovery from a compromised
// leader. The request goes to that leader or to another manager, the leader is reachable
// or not, and its successor is killed at different steps. Every key must be replaced, in
// an order in which the compromised manager can read no new key.
func TestCompromiseRecoveryReplacesAllKeys(t *testing.T) {
	for _, tt := range []struct {
		name   string
		remove bool
		cutOff bool
		kill   time.Duration // when to kill the leader; 0: never
	}{
		{name: "demoted"},
		{name: "removed", remove: true},
		{name: "removed and unreachable", remove: true, cutOff: true},
		{name: "the next leader dies at once", remove: true, kill: 300 * time.Millisecond},
		{name: "the next leader dies while the data key is replaced", remove: true, kill: 1500 * time.Millisecond},
		{name: "the next leader dies while the root is rotated", remove: true, kill: 3 * time.Second},
	} {
		t.Run(tt.name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, c *cluster) {
				ms := c.managers(4, nil)
				w := c.workers(1, ms[0])[0]
				ms[0].ready(5)
				bad, good := ms[0], ms[1:]   // the founder of the swarm leads
				thief, _ := bad.credential() // copied while the manager is not locked
				bad.autolock(true)
				before := bad.secrets()
				made, _ := bad.token(&controlv1.CreateTokenRequest{Uses: 5})
				asked := bad
				if tt.cutOff {
					c.net.isolate(bad.addr, true)
					asked = good[0]
					c.until(time.Minute, "another leader", func() bool { return asked.record() != nil })
				}
				asked.declareCompromised(bad, tt.remove)
				ctx, stop := c.within(10 * time.Second)
				defer stop()
				if _, err := good[1].control().GetJoinToken(ctx, &controlv1.GetJoinTokenRequest{Role: asManager}); !errdefs.IsFailedPrecondition(err) || !strings.Contains(err.Error(), "m1 may be compromised") {
					t.Errorf("GetJoinToken during the recovery: %v, want failed precondition", err)
				}
				if time.Sleep(tt.kill); tt.kill > 0 {
					c.loseLeader(good)
				}
				c.until(12*time.Minute, "the end of the recovery", func() bool { return good[0].recoveryComplete() })
				for what, now := range good[0].secrets() {
					if now == before[what] {
						t.Errorf("the %s was not replaced", what)
					}
				}
				for _, token := range []string{before["worker token"], made} {
					late := c.host("late" + token[len(token)-3:])
					if _, err := late.tryJoin(token, good[1]); err == nil {
						t.Error("a join with an old token succeeded, want an error")
					}
				}
				c.until(time.Minute, "a new data key on every manager", func() bool {
					active := good[0].record().GetDataKey().GetActive()
					return active > 1 && good[0].keyRotationComplete(active, 3)
				})
				for _, m := range good {
					if !m.sealedOnlyWith(good[0].record().GetDataKey().GetActive()) {
						t.Errorf("%s: encrypted values by data key are %v, want the active key only", m.name, m.countSealed())
					}
					if err := c.tryCertificate(m, thief); err == nil {
						t.Errorf("%s accepts the certificate of the compromised manager", m.name)
					}
				}
				c.checkIssuers(good[0])
				c.checkOnlyRoot(good[0].root().GetCertificates()[0], w)
				n := good[0].nodes()[bad.name].GetNode()
				if (n == nil) != tt.remove || n != nil && n.GetRole() != asWorker {
					t.Errorf("the compromised node is %v", n)
				}
				if left := good[0].root().GetCondemned().GetLeftBehind(); left > 0 {
					t.Errorf("nodes without a new certificate: %v, want none", good[0].root().GetCondemned().GetStragglers())
				}
				good[0].defaultToken()
				late := c.host("new")
				late.join(good[0], asWorker)
			})
		})
	}
}

// TestSecondManagerCompromisedDuringRecovery declares a second manager compromised during the
// recovery from the first. That manager has seen the first replacements of the root and
// the unlock key.
func TestSecondManagerCompromisedDuringRecovery(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		ms := c.managers(5, &modelv1.ClusterSpec{Autolock: true})
		w := c.workers(1, ms[0])[0]
		ms[0].ready(6)
		w.kill() // the root rotation waits for this worker
		first := ms[0].secrets()
		ms[0].declareCompromised(ms[3], true)
		c.until(2*time.Minute, "the root rotation in its second phase", func() bool { return ms[0].inPhase(inRenew) })
		second := map[string]string{"root": string(ms[0].root().GetRotation().GetTarget()), "unlock key": ms[0].unlockKey().GetUnlockKey()}
		if second["unlock key"] == first["unlock key"] {
			t.Error("the unlock key was not replaced")
		}
		ms[1].declareCompromised(ms[4], true)
		if ms[1].declareCompromised(ms[4], true).GetJoined() != true {
			t.Error("a repeated request did not join the recovery in progress")
		}
		w.start()
		c.until(15*time.Minute, "the end of the recovery", func() bool { return ms[0].recoveryComplete() })
		now := ms[0].secrets()
		for _, before := range []map[string]string{first, second} {
			for what, v := range before {
				if v == now[what] {
					t.Errorf("the %s was not replaced", what)
				}
			}
		}
		if n := len(ms[0].root().GetCondemned().GetNodes()); n != 2 || len(ms[0].nodes()) != 4 {
			t.Errorf("recovery from %d nodes, %d nodes in the swarm; want 2 and 4", n, len(ms[0].nodes()))
		}
		c.checkIssuers(ms[0])
		c.checkOnlyRoot(ms[0].root().GetCertificates()[0], w)
	})
}
