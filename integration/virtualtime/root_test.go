package virtualtime

import (
	"bytes"
	"crypto/x509"
	"io"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/ca/keystore"
	ctl "github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/rpc"
	cav1 "github.com/skep-project/skep/proto/skep/ca/v1"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	inTrust = modelv1.RootPhase_ROOT_PHASE_TRUST
	inRenew = modelv1.RootPhase_ROOT_PHASE_RENEW
	inBack  = modelv1.RootPhase_ROOT_PHASE_BACK

	quarantine = modelv1.StragglerPolicy_STRAGGLER_POLICY_QUARANTINE
)

// root returns a manager's view of the root CA, or nil if the manager does not respond.
func (h *host) root() *controlv1.RootView {
	ctx, stop := h.c.within(10 * time.Second)
	defer stop()
	resp, err := h.control().GetRoot(ctx, &controlv1.GetRootRequest{})
	if err != nil {
		return nil
	}
	return resp.GetRoot()
}

// rotate starts a root rotation.
func (h *host) rotate(req *controlv1.RotateRootRequest) *controlv1.RotateRootResponse {
	h.c.t.Helper()
	ctx, stop := h.c.within(30 * time.Second)
	defer stop()
	req.RequestId = requestID()
	resp, err := h.control().RotateRoot(ctx, req)
	if err != nil {
		h.c.t.Fatalf("rotate the root at %s: %v", h.name, err)
	}
	return resp
}

// abortRotation returns to the previous root.
func (h *host) abortRotation(req *controlv1.AbortRootRotationRequest) {
	h.c.t.Helper()
	ctx, stop := h.c.within(30 * time.Second)
	defer stop()
	req.RequestId = requestID()
	if _, err := h.control().AbortRootRotation(ctx, req); err != nil {
		h.c.t.Fatalf("abort the rotation at %s: %v", h.name, err)
	}
}

// inPhase reports whether a root rotation is in a phase, as a manager shows it.
func (h *host) inPhase(p modelv1.RootPhase) bool { return h.root().GetRotation().GetPhase() == p }

// rotated reports whether the last rotation had this outcome and no other is in progress.
func (h *host) rotated(outcome modelv1.RootOutcome) bool {
	v := h.root()
	return v != nil && v.GetRotation() == nil && v.GetLast().GetOutcome() == outcome
}

// credential returns the credential on a host's disk.
func (h *host) credential() (*ca.Credential, *keystore.Node) {
	h.c.t.Helper()
	me, _ := h.identity()
	cred, err := me.Credential()
	if err != nil {
		h.c.t.Fatal(err)
	}
	return cred, me
}

// checkOnlyRoot fails the test unless the hosts have certificates of this root and trust no
// other.
func (c *cluster) checkOnlyRoot(root []byte, hosts ...*host) {
	c.t.Helper()
	for _, h := range hosts {
		cred, _ := h.credential()
		if ders := cred.Roots.DER(); len(ders) != 1 || string(ders[0]) != string(root) || !cred.SignedBy(ca.RootDigest(root)) {
			c.t.Errorf("%s trusts %d roots, certificate of the current root: %v; want 1 and true", h.name, len(ders), cred.SignedBy(ca.RootDigest(root)))
		}
	}
}

// tryCertificate sends an invalid request that a manager refuses as invalid only after it has
// accepted the certificate. It returns nil if the manager accepts cred.
func (c *cluster) tryCertificate(h *host, cred *ca.Credential) error {
	c.t.Helper()
	var holder ca.Holder
	holder.Set(cred)
	cc, err := rpc.Dial(h.port(), rpc.ClientTLS(&holder, rpc.Peer{Node: h.id}), rpc.WithDialer(c.net.stack("10.0.0.97").dial)...)
	if err != nil {
		c.t.Fatal(err)
	}
	defer func() { _ = cc.Close() }()
	ctx, stop := c.within(5 * time.Second)
	defer stop()
	_, err = cav1.NewAuthorityClient(cc).Renew(ctx, &cav1.RenewRequest{})
	if errdefs.IsInvalidArgument(err) || errdefs.IsResourceExhausted(err) {
		return nil // the manager has read the request
	}
	return err
}

func TestRootRotationKeepsNodesReady(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		ms := c.managers(3, nil)
		ws := c.workers(2, ms[0])
		all := append(slices.Clone(ms), ws...)
		ms[0].ready(5)
		w := ms[0].watchEveryNode("every", 5)
		before := ms[0].root().GetCertificates()[0]
		resp := ms[1].rotate(&controlv1.RotateRootRequest{})
		if resp.GetJoined() || resp.GetRoot().GetRotation().GetPhase() != inTrust {
			t.Errorf("response to the rotation: %v, want a new rotation in the first phase", resp)
		}
		if again := ms[2].rotate(&controlv1.RotateRootRequest{}); !again.GetJoined() || string(again.GetRoot().GetRotation().GetId()) != string(resp.GetRoot().GetRotation().GetId()) {
			t.Errorf("response to the second request: %v, want the rotation in progress", again)
		}
		c.until(time.Minute, "the end of the rotation", func() bool { return ms[0].rotated(modelv1.RootOutcome_ROOT_OUTCOME_DONE) })
		after := ms[0].root().GetCertificates()
		if len(after) != 1 || string(after[0]) == string(before) {
			t.Fatalf("%d roots after the rotation, want only the new one", len(after))
		}
		time.Sleep(10 * time.Second)
		c.checkOnlyRoot(after[0], all...)
		if gaps := w.finish(); len(gaps) > 0 {
			t.Errorf("nodes were reported as unreachable: %v", gaps)
		}
		if n := len(ms[0].root().GetLast().GetStragglers()); n > 0 {
			t.Errorf("%d nodes without a new certificate, want 0", n)
		}
	})
}

// TestRootRotationSurvivesLeaderLoss kills the current leader at different steps of a root
// rotation and restarts it. The next leader must continue the rotation, and the restarted
// manager must renew.
func TestRootRotationSurvivesLeaderLoss(t *testing.T) {
	for _, at := range []time.Duration{0, 3 * time.Millisecond, 300 * time.Millisecond, 501 * time.Millisecond, 600 * time.Millisecond, time.Second, 2 * time.Second} {
		t.Run(at.String(), func(t *testing.T) {
			inBubble(t, func(t *testing.T, c *cluster) {
				ms := c.managers(3, nil)
				ws := c.workers(2, ms[0])
				ms[0].ready(5)
				before := ms[0].root().GetCertificates()[0]
				ms[1].rotate(&controlv1.RotateRootRequest{})
				time.Sleep(at)
				ms[0].kill() // the founder of the swarm leads
				c.until(2*time.Minute, "the rotation complete, or waiting for the killed manager only", func() bool {
					left := ms[1].root().GetRotation().GetStragglers()
					return ms[1].rotated(modelv1.RootOutcome_ROOT_OUTCOME_DONE) || ms[1].inPhase(inRenew) && len(left) == 1 &&
						left[0].GetName() == ms[0].name && strings.HasPrefix(left[0].GetReason(), "down since")
				})
				ms[0].start()
				c.until(2*time.Minute, "the end of the rotation", func() bool { return ms[1].rotated(modelv1.RootOutcome_ROOT_OUTCOME_DONE) })
				time.Sleep(10 * time.Second)
				after := ms[2].root().GetCertificates()[0]
				if string(after) == string(before) {
					t.Error("the root was not replaced")
				}
				c.checkOnlyRoot(after, append(ms, ws...)...)
				ms[1].ready(5)
			})
		})
	}
}

// TestNodeDownDuringRootRotationRenews tests a node that trusts only the
// previous root, after every manager has a certificate of the next one. The rotation
// waits for the node even after the deadline.
func TestNodeDownDuringRootRotationRenews(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		ms := c.managers(3, nil)
		ws := c.workers(2, ms[0])
		ms[0].ready(5)
		ws[1].kill()
		c.until(time.Minute, "the node down", func() bool { return ms[0].nodes()[ws[1].name].GetNode().GetStatus().GetState() == down })
		ms[0].rotate(&controlv1.RotateRootRequest{Deadline: int64(2 * time.Minute)})
		c.until(time.Minute, "the other nodes renewed", func() bool { return ms[0].root().GetRotation().GetBehind() == 1 && ms[0].inPhase(inRenew) })
		time.Sleep(5 * time.Minute)
		if !ms[0].inPhase(inRenew) || len(ms[0].root().GetCertificates()) != 2 {
			t.Fatalf("after the deadline the root is %v, want the rotation in progress", ms[0].root())
		}
		if cred, _ := ws[1].credential(); len(cred.Roots.DER()) != 1 {
			t.Fatal("the stopped node trusts more than the previous root")
		}
		ws[1].start()
		c.until(time.Minute, "the end of the rotation", func() bool { return ms[0].rotated(modelv1.RootOutcome_ROOT_OUTCOME_DONE) })
		time.Sleep(5 * time.Second)
		c.checkOnlyRoot(ms[0].root().GetCertificates()[0], append(ms, ws...)...)
	})
}

// TestTokensStayValidAfterRootRotation checks that join tokens remain valid during
// and after a root rotation, until they expire.
func TestTokensStayValidAfterRootRotation(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		ms := c.managers(3, nil)
		away := c.workers(1, ms[0])[0]
		ms[0].ready(4)
		made, record := ms[0].token(&controlv1.CreateTokenRequest{Uses: 20, Ttl: int64(3 * time.Hour)})
		expires := record.GetExpiresAt()
		standing := ms[0].defaultToken()
		away.kill() // keeps the rotation in progress
		joins := func(when string, tokens ...string) {
			t.Helper()
			for _, token := range tokens {
				for _, via := range ms {
					w := c.host("w" + strings.Repeat("x", len(c.hosts)))
					if _, err := w.tryJoin(token, via); err != nil {
						t.Errorf("join %s, through %s: %v", when, via.name, err)
					}
				}
			}
		}
		ms[0].rotate(&controlv1.RotateRootRequest{})
		joins("after the request", made)
		c.until(2*time.Minute, "all nodes but one renewed", func() bool { return ms[0].root().GetRotation().GetBehind() == 1 && ms[0].inPhase(inRenew) })
		joins("during the rotation", made, standing, ms[1].defaultToken())
		if ms[1].defaultToken() != standing {
			t.Error("the default token changed during the rotation, want one with the previous root so that it stays valid after an abort")
		}
		away.start()
		c.until(2*time.Minute, "the end of the rotation", func() bool { return ms[0].rotated(modelv1.RootOutcome_ROOT_OUTCOME_DONE) })
		present := ms[0].defaultToken()
		if present == standing {
			t.Error("the default token still contains the previous root")
		}
		joins("after the rotation", made, standing, present)
		if former := ms[0].record().GetRoot().GetFormer(); len(former) != 1 || former[0].GetUntil() != expires {
			t.Errorf("previous roots are %v, want one until its last token expires", former)
		}
	})
}

// defaultToken returns the default join token for workers.
func (h *host) defaultToken() string {
	h.c.t.Helper()
	ctx, stop := h.c.within(10 * time.Second)
	defer stop()
	resp, err := h.control().GetJoinToken(ctx, &controlv1.GetJoinTokenRequest{Role: asWorker})
	if err != nil {
		h.c.t.Fatal(err)
	}
	return resp.GetToken()
}

// TestPreviousRootIsRefusedAfterRotation checks a node that did not renew before
// the deadline. The rotation names it with the reason. Managers and nodes must refuse
// every certificate of the previous root, even a manager's.
func TestPreviousRootIsRefusedAfterRotation(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		ms := c.managers(3, nil)
		ws := c.workers(2, ms[0])
		ms[0].ready(5)
		user := ms[0].user("alice", asViewer, time.Hour)
		ws[1].kill()
		worker, _ := ws[1].credential()
		manager, _ := ms[2].credential()
		for _, m := range ms {
			if err := c.tryCertificate(m, worker); err != nil {
				t.Errorf("before the rotation, %s refuses the worker: %v", m.name, err)
			}
		}
		ms[0].rotate(&controlv1.RotateRootRequest{Deadline: int64(5 * time.Minute), OnStraggler: quarantine})
		c.until(2*time.Minute, "all nodes but one renewed", func() bool { r := ms[0].root().GetRotation(); return r.GetRenewed() == 4 && r.GetBehind() == 2 })
		for _, m := range ms {
			if err := c.tryCertificate(m, worker); err != nil {
				t.Errorf("during the rotation, %s refuses the worker: %v", m.name, err)
			}
		}
		c.until(6*time.Minute, "the end of the rotation", func() bool { return ms[0].rotated(modelv1.RootOutcome_ROOT_OUTCOME_QUARANTINED) })
		left := ms[1].root().GetLast()
		if s := left.GetStragglers(); len(s) != 2 || left.GetLeftBehind() != 2 || s[0].GetName() != ws[1].name || !strings.HasPrefix(s[0].GetReason(), "down since") || s[1].GetName() != "alice" {
			t.Errorf("nodes and users without a new certificate: %v, want the worker and alice", s)
		}
		time.Sleep(5 * time.Second)
		for _, m := range ms {
			for who, cred := range map[string]*ca.Credential{"worker": worker, "manager": manager} {
				if err := c.tryCertificate(m, cred); err == nil {
					t.Errorf("after the rotation, %s accepts the %s's certificate of the previous root", m.name, who)
				}
			}
			cc := c.dialAsUser(m, user)
			ctx, stop := c.within(5 * time.Second)
			if _, err := controlv1.NewControlClient(cc).ListNodes(ctx, &controlv1.ListNodesRequest{}); err == nil {
				t.Errorf("after the rotation, %s accepts the user's certificate of the previous root", m.name)
			}
			stop()
			_ = cc.Close()
		}
		// Clients that trust the current root also refuse it as a manager.
		held, _ := ws[0].credential()
		if _, err := held.Roots.Verify([]*x509.Certificate{manager.Leaf}, time.Now()); err == nil {
			t.Error("a worker accepts a manager's certificate of the previous root")
		}
		c.checkOnlyRoot(ms[0].root().GetCertificates()[0], append(slices.Clone(ms), ws[0])...)
		// The node that was left behind rejoins as a new node.
		ws[1].start()
		time.Sleep(30 * time.Second)
		if n := ms[0].nodes()[ws[1].name].GetNode(); n.GetStatus().GetState() == ready {
			t.Error("the node without a new certificate is ready")
		}
		ctx, stop := c.within(30 * time.Second)
		defer stop()
		if _, err := ws[1].local().Leave(ctx, &localv1.LeaveRequest{Force: true}); err != nil {
			t.Fatal(err)
		}
		ws[1].join(ms[0], asWorker)
		c.until(10*time.Second, "the node ready after a new join", func() bool { return ms[0].nodes()[ws[1].name].GetNode().GetStatus().GetState() == ready })
	})
}

// TestAbortRootRotationAfterCertificatesWereIssued checks that these
// certificates are renewed under the previous root. All nodes then remove the next root,
// its key first.
func TestAbortRootRotationAfterCertificatesWereIssued(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		ms := c.managers(3, nil)
		ws := c.workers(2, ms[0])
		ms[0].ready(5)
		before := ms[0].root().GetCertificates()[0]
		standing := ms[0].defaultToken()
		ws[1].kill()
		ms[0].rotate(&controlv1.RotateRootRequest{})
		c.until(2*time.Minute, "all nodes but one renewed", func() bool { return ms[0].inPhase(inRenew) && ms[0].root().GetRotation().GetBehind() == 1 })
		newcomer := c.host("new")
		newcomer.join(ms[1], asWorker)
		ms[0].kill()
		ms[1].abortRotation(&controlv1.AbortRootRotationRequest{})
		if !ms[1].inPhase(inBack) && !ms[1].rotated(modelv1.RootOutcome_ROOT_OUTCOME_ABORTED) {
			t.Errorf("after the abort the rotation is %v, want the phase BACK", ms[1].root().GetRotation())
		}
		c.until(2*time.Minute, "the other nodes with certificates of the previous root", func() bool { r := ms[1].root().GetRotation(); return r.GetBehind() == 1 })
		ws[1].start()
		ms[0].start()
		c.until(2*time.Minute, "the end of the rotation", func() bool { return ms[1].rotated(modelv1.RootOutcome_ROOT_OUTCOME_ABORTED) })
		time.Sleep(10 * time.Second)
		c.checkOnlyRoot(before, append(append(slices.Clone(ms), ws...), newcomer)...)
		if ms[1].defaultToken() != standing {
			t.Error("the default token changed, want the same as before the rotation")
		}
		late := c.host("late")
		if _, err := late.tryJoin(standing, ms[0]); err != nil {
			t.Errorf("join with the token from before the rotation: %v", err)
		}
	})
}

// TestRootRotationIsReplacedByAnother replaces a rotation after its root has signed
// certificates. A node that was away, and knows only the first root, must also renew.
func TestRootRotationIsReplacedByAnother(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		ms := c.managers(3, nil)
		ws := c.workers(2, ms[0])
		ms[0].ready(5)
		ws[1].kill()
		ms[0].rotate(&controlv1.RotateRootRequest{})
		c.until(2*time.Minute, "all nodes but one renewed", func() bool { return ms[0].inPhase(inRenew) && ms[0].root().GetRotation().GetBehind() == 1 })
		given := ms[0].root().GetRotation().GetTarget()
		if resp := ms[0].rotate(&controlv1.RotateRootRequest{Replace: true}); resp.GetJoined() || string(resp.GetRoot().GetRotation().GetTarget()) == string(given) {
			t.Errorf("after the replacement the rotation is %v, want a new target", resp.GetRoot().GetRotation())
		}
		c.until(3*time.Minute, "all nodes but one renewed again", func() bool { return ms[0].inPhase(inRenew) && ms[0].root().GetRotation().GetBehind() == 1 })
		ws[1].start()
		c.until(2*time.Minute, "the end of the rotation", func() bool { return ms[0].rotated(modelv1.RootOutcome_ROOT_OUTCOME_DONE) })
		time.Sleep(10 * time.Second)
		after := ms[0].root().GetCertificates()[0]
		if string(after) == string(given) {
			t.Error("the root is that of the replaced rotation")
		}
		c.checkOnlyRoot(after, append(slices.Clone(ms), ws...)...)
	})
}

// TestUserRenewsDuringRootRotation checks that a context learns the next root when it is used,
// and renews under it regardless of the certificate's age. A rotation with quarantine waits for that.
func TestUserRenewsDuringRootRotation(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		ms := c.managers(3, nil)
		ms[0].ready(3)
		who := ms[0].updateManagers(ms[0].user("alice", asViewer, 20*24*time.Hour))
		ms[0].rotate(&controlv1.RotateRootRequest{OnStraggler: quarantine})
		c.until(time.Minute, "all nodes renewed", func() bool { r := ms[0].root().GetRotation(); return r.GetRenewed() == 3 && r.GetBehind() == 1 })
		if s := ms[0].root().GetRotation().GetStragglers()[0]; s.GetName() != "alice" || !strings.Contains(s.GetReason(), "ctl user renew") {
			t.Errorf("the straggler is %v, want alice and the renew command", s)
		}
		ctx, stop := c.within(time.Minute)
		defer stop()
		var stderr bytes.Buffer
		streams := iostreams.Streams{Out: io.Discard, Err: &stderr}
		api := ctl.New(streams.WithDefaults(), ctl.Managers(who)).WithRemote(ctl.Remote{UserContext: who, Dial: c.net.stack("10.0.0.99").dial})
		if n, err := countNodes(ctx, api); err != nil || n != 3 || !strings.Contains(stderr.String(), "renew it with ctl user renew") {
			t.Errorf("ctl lists %d nodes, %v, and prints %q; want 3 and the renew command", n, err, stderr.String())
		}
		api.Close()
		cc := c.dialAsUser(ms[1], who) // a client that trusts only the previous root
		resp, err := controlv1.NewControlClient(cc).ListManagers(ctx, &controlv1.ListManagersRequest{})
		if err != nil {
			t.Fatal(err)
		}
		who, changed := who.WithManagers(resp, ms[1].port(), true, time.Now())
		if roots := who.Credential.Roots.DER(); !changed || len(roots) != 2 {
			t.Errorf("the context has %d roots, want 2", len(roots))
		}
		key, err := ca.NewKey()
		if err != nil {
			t.Fatal(err)
		}
		csr, err := ca.NewCSR(key)
		if err != nil {
			t.Fatal(err)
		}
		issued, err := controlv1.NewControlClient(cc).RenewUser(ctx, &controlv1.RenewUserRequest{RequestId: requestID(), Csr: csr})
		if err != nil {
			t.Fatal(err)
		}
		_ = cc.Close()
		if who, err = who.Renewed(issued.GetIssued(), key, time.Now()); err != nil {
			t.Fatal(err)
		}
		c.until(time.Minute, "the end of the rotation", func() bool { return ms[0].rotated(modelv1.RootOutcome_ROOT_OUTCOME_DONE) })
		time.Sleep(5 * time.Second)
		for _, m := range ms {
			cc := c.dialAsUser(m, who)
			if _, err := controlv1.NewControlClient(cc).ListNodes(ctx, &controlv1.ListNodesRequest{}); err != nil {
				t.Errorf("read at %s after the rotation: %v", m.name, err)
			}
			_ = cc.Close()
		}
	})
}

// TestRestoreContinuesRootRotation checks that the backup contains the next root's key
// and cross-signed certificate, and that the restored swarm continues the rotation.
func TestRestoreContinuesRootRotation(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		ms := c.managers(1, nil)
		w := c.workers(1, ms[0])[0]
		ms[0].ready(2)
		standing := ms[0].defaultToken()
		w.kill()
		ms[0].rotate(&controlv1.RotateRootRequest{})
		c.until(2*time.Minute, "all nodes but one renewed", func() bool { return ms[0].inPhase(inRenew) && ms[0].root().GetRotation().GetBehind() == 1 })
		data := ms[0].mustBackup()
		ms[0].kill()
		r := c.host("r")
		r.mustRestore(data, true)
		if !r.inPhase(inRenew) {
			t.Fatalf("after the restore the rotation is %v, want it in progress", r.root().GetRotation())
		}
		late := c.host("late")
		if _, err := late.tryJoin(standing, r); err != nil {
			t.Errorf("join with a token that contains the previous root: %v", err)
		}
		w.start()
		w.mustJoinAgain(standing, r)
		ctx, stop := c.within(30 * time.Second)
		defer stop()
		for name, n := range r.nodes() {
			if name == ms[0].name {
				id := mustID(t, n.GetNode().GetId()).String()
				if _, err := r.control().RemoveNode(ctx, &controlv1.RemoveNodeRequest{RequestId: requestID(), Ref: id, Force: true}); err != nil {
					t.Logf("remove the lost manager: %v", err)
				}
			}
		}
		c.until(2*time.Minute, "the end of the rotation", func() bool { return r.rotated(modelv1.RootOutcome_ROOT_OUTCOME_DONE) })
		time.Sleep(5 * time.Second)
		c.checkOnlyRoot(r.root().GetCertificates()[0], r, w, late)
	})
}
