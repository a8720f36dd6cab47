package identity_test

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/ca/authority"
	"github.com/skep-project/skep/ca/client"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/identity"
	"github.com/skep-project/skep/manager/store"
	cav1 "github.com/skep-project/skep/proto/skep/ca/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// token creates a join token for one worker, valid for an hour.
func (tc *testCluster) token(t *testing.T, change func(*modelv1.JoinToken)) (ca.Token, id.ID) {
	t.Helper()
	tok, x := ca.Token{Digest: ca.RootDigest(tc.root), Secret: ca.NewTokenSecret()}, id.New()
	hash := sha256.Sum256(tok.Secret.Reveal())
	tc.update(t, func(tx *store.Tx) error {
		token := &modelv1.JoinToken{Id: x.Bytes(), SecretHash: hash[:], Role: asWorker, Uses: 1, Root: tok.Digest[:],
			ExpiresAt: time.Now().Add(time.Hour).UnixNano(), History: tx.Cluster().GetHistory(), Labels: map[string]string{"zone": "a"}}
		if change != nil {
			change(token)
		}
		return tx.PutToken(token)
	})
	return tok, x
}

// applicant returns the enrollment request of a machine, for a call without a network.
func (tc *testCluster) applicant(t *testing.T, tok ca.Token) *cav1.EnrollRequest {
	t.Helper()
	csr, err := ca.NewCSR(newKey(t))
	if err != nil {
		t.Fatal(err)
	}
	return &cav1.EnrollRequest{Token: tok.Reveal(), Csr: csr, Hostname: "web-1"}
}

func (tc *testCluster) authority(t *testing.T, db *store.DB) *authority.Server {
	t.Helper()
	a, err := authority.New(authority.Config{Members: identity.NewRegistry(db), PerAddress: 1e6, Total: 1e6, Log: quiet})
	if err != nil {
		t.Fatal(err)
	}
	return a
}

func from(t *testing.T, address string) context.Context {
	t.Helper()
	return rpc.WithCaller(t.Context(), rpc.Caller{Address: address})
}

func TestJoinTokenRecordsUse(t *testing.T) {
	t.Parallel()
	tc := newTestCluster(t)
	m := tc.serve(t, tc.node(t, asManager))
	tok, x := tc.token(t, nil)
	key := newKey(t)
	got, err := tc.join(t, tok, key, m.address)
	if err != nil {
		t.Fatal(err)
	}
	n := tc.store.Snapshot().Node(got.Credential.Identity.Node)
	if n.GetSpec().GetLabels()["zone"] != "a" || n.GetSpec().GetRole() != asWorker {
		t.Errorf("node record is %v, want the label and role of the token", n)
	}
	token := tc.store.Snapshot().Token(x)
	if u := token.GetUsed(); len(u) != 1 || u[0].GetHostname() != "h1" || u[0].GetFrom() != "127.0.0.1" || u[0].GetAt() == 0 ||
		string(u[0].GetNode()) != string(n.GetId()) || token.GetEnd() != modelv1.TokenEnd_TOKEN_END_USED_UP {
		t.Errorf("token record is %v, want one use by the node", token)
	}
	// The answer may have been lost, so the same key repeats the request after the token
	// is used up.
	before := tc.store.Snapshot().Index()
	again, err := tc.join(t, tok, key, m.address)
	if err != nil || again.Credential.Identity.Node != got.Credential.Identity.Node || again.Credential.Identity.Generation != 1 {
		t.Errorf("second join with the same key: %v, %v; want the same node", again, err)
	}
	if after := tc.store.Snapshot().Index(); after != before {
		t.Errorf("the repeated join wrote entries %d to %d, want none", before+1, after)
	}
	if _, err := tc.join(t, tok, newKey(t), m.address); !errdefs.IsPermissionDenied(err) || !strings.Contains(err.Error(), "maximum number of uses") {
		t.Errorf("join of another node with the same token: %v, want PermissionDenied", err)
	}
}

func TestJoinTokenErrors(t *testing.T) {
	t.Parallel()
	tc, other := newTestCluster(t), newTestCluster(t)
	a := tc.authority(t, tc.db)
	for name, tt := range map[string]struct {
		change func(*modelv1.JoinToken)
		from   string
		want   string // in the error; "" if the token admits the node
	}{
		"expired":            {func(token *modelv1.JoinToken) { token.ExpiresAt = time.Now().Add(-time.Second).UnixNano() }, "", "it expired at "},
		"revoked":            {func(token *modelv1.JoinToken) { token.End = modelv1.TokenEnd_TOKEN_END_REVOKED }, "", "it was revoked"},
		"another name":       {func(token *modelv1.JoinToken) { token.Name = "db-*" }, "", `it is for hosts named "db-*", and this host is named "web-1"`},
		"its name":           {func(token *modelv1.JoinToken) { token.Name = "web-[0-9]" }, "", ""},
		"another network":    {func(token *modelv1.JoinToken) { token.From = []string{"10.0.0.0/8"} }, "192.0.2.1:99", "it is for hosts in 10.0.0.0/8, and this request comes from 192.0.2.1"},
		"its network":        {func(token *modelv1.JoinToken) { token.From = []string{"192.168.0.0/16", "10.0.0.0/8"} }, "10.1.2.3:99", ""},
		"its network, as v6": {func(token *modelv1.JoinToken) { token.From = []string{"10.0.0.0/8"} }, "[::ffff:10.1.2.3]:99", ""},
		"no address":         {func(token *modelv1.JoinToken) { token.From = []string{"0.0.0.0/0"} }, "", "this request comes from"},
		"another history":    {func(token *modelv1.JoinToken) { token.History = id.New().Bytes() }, "", "restored or re-created"},
	} {
		tok, _ := tc.token(t, tt.change)
		before := tc.store.Snapshot().Index()
		_, err := a.Enroll(from(t, tt.from), tc.applicant(t, tok))
		switch after := tc.store.Snapshot().Index(); {
		case tt.want == "" && err != nil:
			t.Errorf("%s: %v", name, err)
		case tt.want != "" && (!errdefs.IsPermissionDenied(err) || !strings.Contains(err.Error(), tt.want) || rpc.HintOf(err) == ""):
			t.Errorf("%s: %v, want %q", name, err, tt.want)
		case tt.want != "" && after != before:
			t.Errorf("%s: the refused join wrote %d entries, want none", name, after-before)
		case err != nil && strings.Contains(err.Error(), strings.Split(tok.Reveal(), "-")[3]):
			t.Errorf("%s: the error contains the secret", name)
		}
	}
	foreign, _ := other.token(t, nil)
	if _, err := a.Enroll(t.Context(), tc.applicant(t, foreign)); !errdefs.IsPermissionDenied(err) || !strings.Contains(err.Error(), "of another cluster") {
		t.Errorf("join with a token of another cluster: %v, want PermissionDenied", err)
	}
	// The secret is right and the root is wrong: an attacker has replaced the digest to
	// receive the secret.
	tok, _ := tc.token(t, nil)
	tok.Digest = foreign.Digest
	if _, err := a.Enroll(t.Context(), tc.applicant(t, tok)); !errdefs.IsPermissionDenied(err) || !strings.Contains(err.Error(), "of another cluster") {
		t.Errorf("join with another root in the token: %v, want PermissionDenied", err)
	}
}

// TestTokenSurvivesRootRotation checks that the authority accepts a token from before a
// root rotation. Package rotation tests that managers still send the old root.
func TestTokenSurvivesRootRotation(t *testing.T) {
	t.Parallel()
	tc := newTestCluster(t)
	former := ca.RootDigest([]byte("a root that was rotated away"))
	tok, _ := tc.token(t, func(token *modelv1.JoinToken) { token.Root = former[:] })
	tok.Digest = former
	if _, err := tc.authority(t, tc.db).Enroll(t.Context(), tc.applicant(t, tok)); err != nil {
		t.Errorf("join with a token that pins a previous root: %v, want nil", err)
	}
}

// TestConcurrentJoinsUseTokenOnce sends a hundred concurrent requests to two leaders,
// of which one has lost the leadership without noticing. Some answers get lost and are
// requested again.
func TestConcurrentJoinsUseTokenOnce(t *testing.T) {
	t.Parallel()
	tc := newTestCluster(t)
	tok, x := tc.token(t, nil)
	// The first committed transaction loses its answer, as if the leader had failed.
	var commits atomic.Int64
	lossy := store.NewDB(tc.store, proposer(func(ctx context.Context, tx []byte) (uint64, error) {
		index, err := tc.log.Propose(ctx, tx)
		if err == nil && commits.Add(1) == 1 {
			return 0, fmt.Errorf("the leader has failed: %w", errdefs.ErrUnavailable)
		}
		return index, err
	}))
	leaders := []*authority.Server{tc.authority(t, lossy), tc.authority(t, tc.db)}
	var in, lost atomic.Int64
	var wg sync.WaitGroup
	begin := make(chan struct{})
	for i := range 100 {
		req := tc.applicant(t, tok)
		wg.Go(func() {
			<-begin
			_, err := leaders[i%2].Enroll(t.Context(), req)
			if errdefs.IsUnavailable(err) {
				lost.Add(1)
				_, err = leaders[1].Enroll(t.Context(), req)
			}
			switch {
			case err == nil:
				in.Add(1)
			case !errdefs.IsPermissionDenied(err) || !strings.Contains(err.Error(), "maximum number of uses"):
				t.Errorf("concurrent join failed with %v, want the maximum number of uses", err)
			}
		})
	}
	close(begin)
	wg.Wait()
	nodes := 0
	for range tc.store.Snapshot().Nodes() {
		nodes++
	}
	if token := tc.store.Snapshot().Token(x); in.Load() != 1 || nodes != 1 || len(token.GetUsed()) != 1 {
		t.Errorf("%d joins succeeded with %d nodes and %d recorded uses, want 1 each; lost responses: %d", in.Load(), nodes, len(token.GetUsed()), lost.Load())
	}
}

type proposer func(ctx context.Context, tx []byte) (uint64, error)

func (p proposer) Propose(ctx context.Context, tx []byte) (uint64, error) { return p(ctx, tx) }

// TestRefusedJoinsWriteNoEntries checks that refused requests cause no log entry,
// and that the manager soon refuses them without a check of the token.
func TestRefusedJoinsWriteNoEntries(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) { // the rate limit does not refill meanwhile
		tc := newTestCluster(t)
		a, err := authority.New(authority.Config{Members: identity.NewRegistry(tc.db), Log: quiet})
		if err != nil {
			t.Fatal(err)
		}
		wrong, used := ca.Token{Digest: ca.RootDigest(tc.root), Secret: ca.NewTokenSecret()}, func() ca.Token {
			tok, _ := tc.token(t, func(token *modelv1.JoinToken) { token.End = modelv1.TokenEnd_TOKEN_END_REVOKED })
			return tok
		}()
		reqs := []*cav1.EnrollRequest{tc.applicant(t, wrong), tc.applicant(t, used), {Token: "x"}, {Token: wrong.Reveal(), Csr: make([]byte, 1<<20)}}
		before, slowed := tc.store.Snapshot().Index(), 0
		for i := range 5000 {
			_, err := a.Enroll(from(t, fmt.Sprintf("10.0.%d.%d:1", i/256%8, i%256)), reqs[i%len(reqs)])
			if err == nil {
				t.Fatal("an invalid join succeeded")
			}
			if errdefs.IsResourceExhausted(err) {
				slowed++
			}
		}
		if after := tc.store.Snapshot().Index(); after != before {
			t.Errorf("5000 invalid joins wrote %d entries, want none", after-before)
		}
		if slowed < 3000 {
			t.Errorf("%d of 5000 invalid joins were rate-limited, want at least 3000", slowed)
		}
	})
}

func TestJoinWaitsForApproval(t *testing.T) {
	t.Parallel()
	tc := newTestCluster(t)
	m := tc.serve(t, tc.node(t, asManager))
	tok, x := tc.token(t, func(token *modelv1.JoinToken) { token.Approve, token.Uses = true, 2 })
	key := newKey(t)
	_, err := tc.join(t, tok, key, m.address)
	waits, ok := errors.AsType[*client.PendingError](err)
	if !ok {
		t.Fatalf("join = %v, want it to wait for approval", err)
	}
	n := tc.store.Snapshot().Node(waits.Node)
	if n.GetMembership() != modelv1.Membership_MEMBERSHIP_PENDING || n.GetCurrent() != nil || string(n.GetEnrolmentKey()) != string(waits.Key[:]) {
		t.Errorf("pending node is %v, want no certificate", n)
	}
	before := tc.store.Snapshot().Index()
	if _, err := tc.join(t, tok, key, m.address); !errors.As(err, &waits) || tc.store.Snapshot().Index() != before {
		t.Errorf("repeated join: %v with %d entries, want it to wait and no entries", err, tc.store.Snapshot().Index()-before)
	}
	tc.editNode(t, waits.Node, func(n *modelv1.Node) { n.Membership = modelv1.Membership_MEMBERSHIP_ACCEPTED })
	got, err := tc.join(t, tok, key, m.address)
	if err != nil || got.Credential.Identity.Node != waits.Node {
		t.Fatalf("join after approval: %v, %v; want the same node", got, err)
	}
	again, err := tc.join(t, tok, key, m.address)
	if err != nil || again.Credential.Identity.Generation != 1 {
		t.Errorf("repeated join after approval: %v, %v; want generation 1", again, err)
	}
	// Another node is rejected. The token does not admit its key again.
	bad := newKey(t)
	if _, err = tc.join(t, tok, bad, m.address); !errors.As(err, &waits) {
		t.Fatal(err)
	}
	tc.update(t, func(tx *store.Tx) error {
		token := proto.CloneOf(tx.Token(x))
		token.Used[1].Verdict = modelv1.TokenVerdict_TOKEN_VERDICT_REJECTED
		if err := tx.PutToken(token); err != nil {
			return err
		}
		return tx.Delete(store.KindNode, waits.Node.Bytes())
	})
	if _, err := tc.join(t, tok, bad, m.address); !errdefs.IsPermissionDenied(err) || !strings.Contains(err.Error(), "an operator rejected this node") {
		t.Errorf("join after a rejection: %v, want PermissionDenied", err)
	}
}

func TestPendingNodesAreLimited(t *testing.T) {
	t.Parallel()
	tc := newTestCluster(t)
	tok, _ := tc.token(t, func(token *modelv1.JoinToken) { token.Approve, token.Uses = true, 1000 })
	a, waiting := tc.authority(t, tc.db), 0
	for {
		_, err := a.Enroll(t.Context(), tc.applicant(t, tok))
		if errdefs.IsResourceExhausted(err) {
			break
		}
		if waiting++; err != nil || waiting > 256 {
			t.Fatalf("node %d: %v", waiting, err)
		}
	}
	if waiting != 256 {
		t.Errorf("%d nodes can wait for approval, want 256", waiting)
	}
}

// TestJoinWithoutFIPSIsRefusedAndUsesNoToken uses default and other tokens,
// with and without approval. A machine without a valid token does not learn that the
// cluster requires the mode.
func TestJoinWithoutFIPSIsRefusedAndUsesNoToken(t *testing.T) {
	t.Parallel()
	tc := newTestClusterWith(t, true)
	a := tc.authority(t, tc.db)
	made, x := tc.token(t, nil)
	approve, y := tc.token(t, func(token *modelv1.JoinToken) { token.Approve = true })
	stranger := ca.Token{Digest: ca.RootDigest(tc.root), Secret: ca.NewTokenSecret()}
	if _, err := a.Enroll(from(t, "10.0.0.1:1"), tc.applicant(t, stranger)); !errdefs.IsPermissionDenied(err) {
		t.Errorf("join without a valid token: %v, want PermissionDenied", err)
	}
	for name, tok := range map[string]ca.Token{"default token": tc.worker, "created token": made, "token with approval": approve} {
		req := tc.applicant(t, tok)
		_, err := a.Enroll(from(t, "10.0.0.1:1"), req)
		if !errdefs.IsFailedPrecondition(err) || !strings.Contains(err.Error(), "FIPS 140-3") || rpc.HintOf(err) != rpc.FIPSHint {
			t.Errorf("%s: %v (hint %q), want FailedPrecondition with the FIPS hint", name, err, rpc.HintOf(err))
		}
	}
	snap := tc.store.Snapshot()
	for range snap.Nodes() {
		t.Error("a node joined, want none")
	}
	if len(snap.Token(x).GetUsed())+len(snap.Token(y).GetUsed()) > 0 {
		t.Error("a token was used")
	}
	req := tc.applicant(t, made)
	req.Fips = true
	resp, err := a.Enroll(from(t, "10.0.0.1:1"), req)
	if err != nil || !resp.GetIssued().GetFips() {
		t.Fatalf("join in FIPS mode: %v, %v; want a certificate that reports the mode", resp, err)
	}
	if n := tc.store.Snapshot().Node(id.ID(resp.GetIssued().GetNode())); !n.GetDescription().GetFips() {
		t.Errorf("node description is %v, want FIPS mode", n.GetDescription())
	}
}

// TestFIPSTokenStopsJoinBeforeConnecting checks a token of a cluster that requires
// FIPS 140-3 mode. A node without this mode opens no connection.
func TestFIPSTokenStopsJoinBeforeConnecting(t *testing.T) {
	t.Parallel()
	dialed := false
	_, err := client.Enroll(t.Context(), client.Join{
		Token: ca.Token{Secret: ca.NewTokenSecret(), FIPS: true}, Remotes: []string{"192.0.2.1:2377"}, Key: newKey(t),
		Dial: func(context.Context, string) (net.Conn, error) { dialed = true; return nil, errors.New("no") },
	})
	if !errdefs.IsFailedPrecondition(err) || !strings.Contains(err.Error(), "FIPS 140-3") || dialed {
		t.Errorf("Enroll = %v, dialed: %t; want FailedPrecondition without a connection", err, dialed)
	}
}
