package identity_test

import (
	"crypto/ecdsa"
	"crypto/tls"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/grpc"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/ca/client"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	cav1 "github.com/skep-project/skep/proto/skep/ca/v1"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	asWorker  = modelv1.Role_ROLE_WORKER
	asManager = modelv1.Role_ROLE_MANAGER
)

func renew(t *testing.T, cc *grpc.ClientConn, key *ecdsa.PrivateKey) (*cav1.Issued, error) {
	t.Helper()
	csr, err := ca.NewCSR(key)
	if err != nil {
		t.Fatal(err)
	}
	resp, err := cav1.NewAuthorityClient(cc).Renew(t.Context(), &cav1.RenewRequest{Csr: csr})
	return resp.GetIssued(), err
}

// session opens a session and returns nil if the manager accepted it.
func session(t *testing.T, cc *grpc.ClientConn) (dispatchv1.Dispatch_SessionClient, error) {
	t.Helper()
	s, err := dispatchv1.NewDispatchClient(cc).Session(t.Context())
	if err != nil {
		return nil, err
	}
	_, err = s.Recv()
	return s, err
}

func TestJoinAndRenew(t *testing.T) {
	t.Parallel()
	tc := newTestCluster(t)
	m := tc.serve(t, tc.node(t, asManager))

	key := newKey(t)
	got, err := tc.join(t, tc.worker, key, "127.0.0.1:1", m.address)
	if err != nil {
		t.Fatal(err)
	}
	who := got.Credential.Identity
	if who.Cluster != tc.id || who.Role != asWorker || who.Generation != 1 {
		t.Fatalf("joined as %+v, want a worker of this cluster with generation 1", who)
	}
	again, err := tc.join(t, tc.worker, key, m.address)
	if err != nil || again.Credential.Identity.Node != who.Node || again.Credential.Identity.Generation != 1 {
		t.Errorf("second join with the same key: %+v, %v; want the same record", again, err)
	}
	n := tc.store.Snapshot().Node(who.Node)
	if n.GetSpec().GetRole() != asWorker || n.GetRole() != asWorker || n.GetDescription().GetHostname() != "h1" {
		t.Errorf("node record is %v, want a worker named h1", n)
	}

	h := &ca.Holder{}
	h.Set(got.Credential)
	cc := tc.dial(t, m, h)
	if _, err := session(t, cc); err != nil {
		t.Fatalf("session of the new node: %v", err)
	}
	next := newKey(t)
	issued, err := renew(t, cc, next)
	if err != nil {
		t.Fatal(err)
	}
	cred, err := client.Accept(issued, next)
	if err != nil {
		t.Fatal(err)
	}
	if cred.Identity.Generation != 2 || cred.Identity.Node != who.Node {
		t.Errorf("renewed certificate is %+v, want generation 2 of the same node", cred.Identity)
	}
	// The answer was lost, so the old certificate repeats the request with the same key.
	if _, err := renew(t, tc.dial(t, m, h), next); err != nil {
		t.Errorf("repeated renewal with the previous certificate: %v, want nil", err)
	}
	if issued, err := renew(t, tc.dial(t, m, h), newKey(t)); err != nil || issued != nil {
		t.Errorf("renewal with the previous certificate and another key: %v, %v; want it to wait for approval", issued, err)
	}
	if wait := tc.store.Snapshot().Node(who.Node).GetWait(); !strings.Contains(wait.GetReason(), "restored from an older image, or is a copy") {
		t.Errorf("reason for the approval is %q, want an older image or a copy", wait.GetReason())
	}
	if _, err := renew(t, tc.dial(t, m, h), newKey(t)); !errdefs.IsPermissionDenied(err) || !strings.Contains(err.Error(), "another machine at 127.0.0.1 waits for approval with this identity") {
		t.Errorf("renewal of a third machine: %v, want the address of the second", err)
	}
	fresh := &ca.Holder{}
	fresh.Set(cred)
	if _, err := session(t, tc.dial(t, m, fresh)); err != nil {
		t.Errorf("session with the current certificate: %v, want nil", err)
	}
}

func TestManagerTokenSetsOnlyDesiredRole(t *testing.T) {
	t.Parallel()
	tc := newTestCluster(t)
	m := tc.serve(t, tc.node(t, asManager))
	got, err := tc.join(t, tc.manager, newKey(t), m.address)
	if err != nil {
		t.Fatal(err)
	}
	n := tc.store.Snapshot().Node(got.Credential.Identity.Node)
	if n.GetSpec().GetRole() != asManager || n.GetRole() != asWorker {
		t.Errorf("desired role %v, role %v; want desired role manager and role worker", n.GetSpec().GetRole(), n.GetRole())
	}
	if got.Credential.Identity.Role != asManager {
		t.Errorf("certificate for role %v, want manager", got.Credential.Identity.Role)
	}
	h := &ca.Holder{}
	h.Set(got.Credential)
	relay, err := dispatchv1.NewDispatchClient(tc.dial(t, m, h)).Relay(t.Context())
	if err == nil {
		_, err = relay.Recv()
	}
	if !errdefs.IsPermissionDenied(err) {
		t.Errorf("relay of a node that is not yet a manager: %v, want PermissionDenied", err)
	}
}

func TestJoinErrors(t *testing.T) {
	t.Parallel()
	tc, other := newTestCluster(t), newTestCluster(t)
	good := tc.serve(t, tc.node(t, asManager))
	foreign := other.serve(t, other.node(t, asManager))
	impostor := tc.serve(t, tc.node(t, asWorker)) // a worker answers at a manager's address
	wrong := tc.worker
	wrong.Secret = ca.NewTokenSecret()
	for _, tt := range []struct {
		name   string
		token  ca.Token
		remote string
		is     error
		words  string
	}{
		{"manager of another cluster", tc.worker, foreign.address, client.ErrOtherCluster, "does not belong to the swarm of this token"},
		{"worker at a manager's address", tc.worker, impostor.address, client.ErrNotManager, "not a manager"},
		{"closed port", tc.worker, "127.0.0.1:1", client.ErrUnreachable, "cannot be reached"},
		{"rotated token", wrong, good.address, errdefs.ErrPermissionDenied, "rotated or mistyped"},
	} {
		_, err := tc.join(t, tt.token, newKey(t), tt.remote)
		if !errors.Is(err, tt.is) || !strings.Contains(err.Error(), tt.words) || !strings.Contains(err.Error(), tt.remote) {
			t.Errorf("%s: error %v, want %v with %q and the address", tt.name, err, tt.is, tt.words)
		}
		if err != nil && strings.Contains(err.Error(), tt.token.Reveal()) {
			t.Errorf("%s: the error contains the token", tt.name)
		}
	}
	for n := range tc.store.Snapshot().Nodes() {
		if n.GetTokenHash() != nil {
			t.Errorf("node %x joined, want none", n.GetId())
		}
	}
}

func TestJoinReportsClockDifference(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		tc := newTestCluster(t)
		past, _ := tc.issued(t, id.New(), asManager, 1, time.Now().Add(-3*time.Hour), 2*time.Hour)
		h := &ca.Holder{}
		h.Set(past)
		m := tc.serveInMemory(t, h)
		_, err := tc.join(t, tc.worker, newKey(t), m.address)
		if !errors.Is(err, ca.ErrClock) || !strings.Contains(err.Error(), past.Identity.NotAfter.UTC().Format(time.RFC3339)) ||
			!strings.Contains(err.Error(), "local clock shows") {
			t.Errorf("error %v, want the expiry time and the local time", err)
		}
		if want := "this host's clock is 3h0m0s behind the swarm's clock, according to manager " + past.Identity.Node.Short(); !strings.Contains(err.Error(), want) ||
			!strings.Contains(rpc.HintOf(err), "chrony") {
			t.Errorf("error %v, hint %q; want %q and the clock hint", err, rpc.HintOf(err), want)
		}
	})
}

// TestJoinWithWrongClockUsesNoToken checks that a node with a wrong clock, for which
// the new certificate would not be valid, uses up no token.
func TestJoinWithWrongClockUsesNoToken(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		tc := newTestCluster(t)
		m := tc.serveInMemory(t, tc.node(t, asManager))
		csr, err := ca.NewCSR(newKey(t))
		if err != nil {
			t.Fatal(err)
		}
		ask := func(off time.Duration) error {
			cc, err := rpc.Dial(m.address, &tls.Config{InsecureSkipVerify: true, NextProtos: []string{"h2"}}, rpc.WithDialer(tc.dialer)...)
			if err != nil {
				t.Fatal(err)
			}
			defer func() { _ = cc.Close() }()
			_, err = cav1.NewAuthorityClient(cc).Enroll(t.Context(), &cav1.EnrollRequest{
				Token: tc.worker.Reveal(), Csr: csr, Hostname: "h1", Clock: time.Now().Add(off).UnixNano(),
			})
			return err
		}
		before := tc.store.Snapshot().Index()
		for off, words := range map[time.Duration]string{
			-3 * time.Hour: "this host's clock is 3h0m0s behind the swarm's", 100 * 24 * time.Hour: "this host's clock is 2400h0m0s ahead of the swarm's",
		} {
			if err := ask(off); !errdefs.IsFailedPrecondition(err) || !strings.Contains(err.Error(), words) || rpc.HintOf(err) != rpc.ClockHint {
				t.Errorf("clock difference %v: %v, want an error with %q", off, err, words)
			}
		}
		if now := tc.store.Snapshot().Index(); now != before {
			t.Errorf("refused joins wrote %d entries, want none", now-before)
		}
		if err := ask(-30 * time.Minute); err != nil {
			t.Errorf("clock difference of half an hour: %v, want nil because certificates are backdated", err)
		}
	})
}

func TestClientRejectsWorkerAsManager(t *testing.T) {
	t.Parallel()
	tc := newTestCluster(t)
	impostor := tc.serve(t, tc.node(t, asWorker))
	_, err := session(t, tc.dial(t, impostor, tc.node(t, asWorker)))
	if err == nil || !strings.Contains(err.Error(), "worker's certificate") {
		t.Errorf("error %v, want a failed handshake", err)
	}
}

func TestClientChecksNodeAndKey(t *testing.T) {
	t.Parallel()
	tc := newTestCluster(t)
	holder := tc.node(t, asManager)
	m := tc.serve(t, holder)
	self := tc.node(t, asWorker)
	id1 := holder.Get().Identity
	for _, tt := range []struct {
		name string
		peer rpc.Peer
		ok   bool
	}{
		{"listed manager", rpc.Peer{Node: id1.Node, Keys: []ca.Digest{id1.KeySHA256}}, true},
		{"another node", rpc.Peer{Node: id.New()}, false},
		{"another key", rpc.Peer{Node: id1.Node, Keys: []ca.Digest{{1}}}, false},
		{"key newer than the list", rpc.Peer{Node: id1.Node, Keys: []ca.Digest{{1}}, ListedAt: time.Now().Add(-time.Hour)}, true},
		{"key as old as the list", rpc.Peer{Node: id1.Node, Keys: []ca.Digest{{1}}, ListedAt: time.Now().Add(time.Second)}, true},
		{"key from a clock that is slightly behind", rpc.Peer{Node: id1.Node, Keys: []ca.Digest{{1}}, ListedAt: time.Now().Add(30 * time.Second)}, true},
		{"key older than the list", rpc.Peer{Node: id1.Node, Keys: []ca.Digest{{1}}, ListedAt: time.Now().Add(time.Hour)}, false},
	} {
		cc, err := rpc.Dial(m.address, rpc.ClientTLS(self, tt.peer))
		if err != nil {
			t.Fatal(err)
		}
		if _, err := session(t, cc); (err == nil) != tt.ok {
			t.Errorf("%s: %v, want ok %v", tt.name, err, tt.ok)
		}
		_ = cc.Close()
	}
}

func TestKeyEnrollsForOneRole(t *testing.T) {
	t.Parallel()
	tc := newTestCluster(t)
	m := tc.serve(t, tc.node(t, asManager))
	key := newKey(t)
	if _, err := tc.join(t, tc.worker, key, m.address); err != nil {
		t.Fatal(err)
	}
	if _, err := tc.join(t, tc.manager, key, m.address); !errdefs.IsFailedPrecondition(err) {
		t.Errorf("join with the same key and another role: %v, want FailedPrecondition", err)
	}
}

// TestCertificatesAreValidWhenLogTimeIsAhead issues certificates while log time is a day
// ahead of every clock, because a former leader's clock was wrong.
func TestCertificatesAreValidWhenLogTimeIsAhead(t *testing.T) {
	t.Parallel()
	tc := newTestCluster(t)
	m := tc.serve(t, tc.node(t, asManager))
	tc.log.Advance(time.Since(tc.store.Snapshot().LogTime()) + 24*time.Hour)
	tc.editNode(t, m.holder.Get().Identity.Node, func(*modelv1.Node) {}) // writes an entry with that time
	if ahead := time.Until(tc.store.Snapshot().LogTime()); ahead < 23*time.Hour {
		t.Fatalf("log time is %v ahead, want a day", ahead)
	}
	got, err := tc.join(t, tc.worker, newKey(t), m.address)
	if err != nil {
		t.Fatalf("join: %v", err)
	}
	h := &ca.Holder{}
	h.Set(got.Credential)
	next := newKey(t)
	issued, err := renew(t, tc.dial(t, m, h), next)
	if err != nil {
		t.Fatalf("renew: %v", err)
	}
	cred, err := client.Accept(issued, next)
	if err != nil {
		t.Fatalf("accept the renewed certificate: %v", err)
	}
	h.Set(cred)
	if _, err := session(t, tc.dial(t, m, h)); err != nil {
		t.Errorf("session with the renewed certificate: %v", err)
	}
}
