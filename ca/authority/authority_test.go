package authority

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/ca/issue"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	cav1 "github.com/skep-project/skep/proto/skep/ca/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// fakeMembers implements Members in memory, with one record per key.
type fakeMembers struct {
	cluster Cluster
	nodes   map[ca.Digest]id.ID
	records map[ca.Digest]*modelv1.Certificate
	pending bool  // a joining node must wait to be accepted
	err     error // returned by every change, after it was recorded
	updated []*modelv1.Certificate
}

func (m *fakeMembers) Cluster(context.Context) (Cluster, error) { return m.cluster, nil }
func (m *fakeMembers) Managers() *cav1.ManagerList              { return &cav1.ManagerList{Index: 3} }

func (m *fakeMembers) Enroll(_ context.Context, e EnrollRequest, prepare Prepare) (EnrollResult, error) {
	if e.Role == 0 {
		return EnrollResult{}, UnknownToken(e.Pinned)
	}
	if m.pending {
		return EnrollResult{Node: id.New(), Expires: 5}, nil
	}
	if m.records[e.Key.SHA256] == nil {
		node := id.New()
		record, err := prepare(node, e.Role, 1, time.Now())
		if err != nil {
			return EnrollResult{}, err
		}
		m.nodes[e.Key.SHA256], m.records[e.Key.SHA256] = node, record
	}
	return EnrollResult{Node: m.nodes[e.Key.SHA256], Record: m.records[e.Key.SHA256]}, m.err
}

func (m *fakeMembers) Renew(_ context.Context, r Renewal, prepare Prepare) (EnrollResult, error) {
	record, err := prepare(r.Caller.Node, modelv1.Role_ROLE_MANAGER, r.Caller.Generation+1, time.Now())
	return EnrollResult{Node: r.Caller.Node, Record: record}, err
}

func (m *fakeMembers) UpdateNodeCertificate(_ context.Context, _ id.ID, record *modelv1.Certificate) error {
	m.updated = append(m.updated, record)
	return m.err
}

func (m *fakeMembers) UpdateUserCertificate(_ context.Context, _ id.ID, record *modelv1.Certificate) error {
	m.updated = append(m.updated, record)
	return m.err
}

func newTestServer(t *testing.T) (*Server, *fakeMembers) {
	t.Helper()
	m := &fakeMembers{nodes: map[ca.Digest]id.ID{}, records: map[ca.Digest]*modelv1.Certificate{}}
	m.cluster.ID = id.New()
	root, key, err := issue.NewRoot(m.cluster.ID, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	m.cluster.Roots, m.cluster.Key = [][]byte{root}, key
	m.cluster.WorkerToken, m.cluster.ManagerToken = ca.NewTokenSecret(), ca.NewTokenSecret()
	s, err := New(Config{Members: m, Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	return s, m
}

func newCSR(t *testing.T) []byte {
	t.Helper()
	key, err := ca.NewKey()
	if err != nil {
		t.Fatal(err)
	}
	csr, err := ca.NewCSR(key)
	if err != nil {
		t.Fatal(err)
	}
	return csr
}

func (m *fakeMembers) token(manager bool) string {
	tok := ca.Token{Digest: ca.RootDigest(m.cluster.Roots[0]), Secret: m.cluster.WorkerToken}
	if manager {
		tok.Secret = m.cluster.ManagerToken
	}
	return tok.Reveal()
}

func TestEnrollRoleFromToken(t *testing.T) {
	t.Parallel()
	s, m := newTestServer(t)
	for manager, want := range map[bool]modelv1.Role{false: modelv1.Role_ROLE_WORKER, true: modelv1.Role_ROLE_MANAGER} {
		resp, err := s.Enroll(t.Context(), &cav1.EnrollRequest{Token: m.token(manager), Csr: newCSR(t)})
		if err != nil || resp.GetIssued().GetRole() != want || resp.GetIssued().GetManagers().GetIndex() != 3 {
			t.Errorf("manager token %v: %v, %v", manager, resp.GetIssued().GetRole(), err)
		}
	}
}

func TestEnrollRefuses(t *testing.T) {
	t.Parallel()
	s, m := newTestServer(t)
	_, other := newTestServer(t)
	foreign := ca.Token{Digest: ca.RootDigest(other.cluster.Roots[0]), Secret: m.cluster.WorkerToken}.Reveal()
	for name, tt := range map[string]struct {
		req  *cav1.EnrollRequest
		kind error
	}{
		"no token":                   {&cav1.EnrollRequest{Csr: newCSR(t)}, errdefs.ErrPermissionDenied},
		"digest of another root":     {&cav1.EnrollRequest{Token: foreign, Csr: newCSR(t)}, errdefs.ErrPermissionDenied},
		"secret of another cluster":  {&cav1.EnrollRequest{Token: other.token(true), Csr: newCSR(t)}, errdefs.ErrPermissionDenied},
		"no request":                 {&cav1.EnrollRequest{Token: m.token(false)}, errdefs.ErrInvalidArgument},
		"oversized request":          {&cav1.EnrollRequest{Token: m.token(false), Csr: make([]byte, 1<<20)}, errdefs.ErrInvalidArgument},
		"hostname with escape codes": {&cav1.EnrollRequest{Token: m.token(false), Csr: newCSR(t), Hostname: "\x1b[2J"}, errdefs.ErrInvalidArgument},
		"oversized hostname":         {&cav1.EnrollRequest{Token: m.token(false), Csr: newCSR(t), Hostname: strings.Repeat("x", 300)}, errdefs.ErrInvalidArgument},
	} {
		_, err := s.Enroll(t.Context(), tt.req)
		if !errors.Is(err, tt.kind) {
			t.Errorf("%s: %v, want %v", name, err, tt.kind)
		}
	}
	// A cluster without default tokens accepts no token, not even one with an empty
	// secret.
	m.cluster.WorkerToken = ca.Token{}.Secret
	empty := ca.Token{Digest: ca.RootDigest(m.cluster.Roots[0])}
	if _, err := s.Enroll(t.Context(), &cav1.EnrollRequest{Token: empty.Reveal(), Csr: newCSR(t)}); !errdefs.IsPermissionDenied(err) {
		t.Errorf("without a default token: got %v, want permission denied", err)
	}
	if len(m.records) != 0 {
		t.Errorf("%d nodes were enrolled, want none", len(m.records))
	}
}

func TestPendingNodeGetsNoCertificate(t *testing.T) {
	t.Parallel()
	s, m := newTestServer(t)
	m.pending = true
	csr := newCSR(t)
	key, err := ca.ParseCSR(csr)
	if err != nil {
		t.Fatal(err)
	}
	resp, err := s.Enroll(t.Context(), &cav1.EnrollRequest{Token: m.token(false), Csr: csr})
	if p := resp.GetPending(); err != nil || resp.GetIssued() != nil || p.GetExpiresAt() != 5 || ca.Digest(p.GetKey()) != key.SHA256 {
		t.Errorf("response %v, error %v; want a pending node", resp, err)
	}
}

func TestPreviousTokenStaysValid(t *testing.T) {
	t.Parallel()
	s, m := newTestServer(t)
	worker, manager := m.token(false), m.token(true)
	m.cluster.PreviousWorkerToken, m.cluster.WorkerToken = m.cluster.WorkerToken, ca.NewTokenSecret()
	m.cluster.PreviousManagerToken, m.cluster.ManagerToken = m.cluster.ManagerToken, ca.NewTokenSecret()
	for token, want := range map[string]modelv1.Role{worker: modelv1.Role_ROLE_WORKER, manager: modelv1.Role_ROLE_MANAGER} {
		resp, err := s.Enroll(t.Context(), &cav1.EnrollRequest{Token: token, Csr: newCSR(t)})
		if err != nil || resp.GetIssued().GetRole() != want {
			t.Errorf("previous token: got role %v, error %v; want %v", resp.GetIssued().GetRole(), err, want)
		}
	}
	m.cluster.PreviousWorkerToken = ca.Token{}.Secret
	if _, err := s.Enroll(t.Context(), &cav1.EnrollRequest{Token: worker, Csr: newCSR(t)}); !errdefs.IsPermissionDenied(err) {
		t.Errorf("previous token after its removal: got %v, want permission denied", err)
	}
}

func TestEnrollRetryReturnsSameRecord(t *testing.T) {
	t.Parallel()
	s, m := newTestServer(t)
	req := &cav1.EnrollRequest{Token: m.token(false), Csr: newCSR(t)}
	m.err = errdefs.ErrUnavailable // the leader dies after the commit
	if _, err := s.Enroll(t.Context(), req); !errdefs.IsUnavailable(err) {
		t.Fatalf("first attempt: got %v, want unavailable", err)
	}
	m.err = nil
	resp, err := s.Enroll(t.Context(), req)
	if err != nil || len(m.records) != 1 {
		t.Fatalf("second attempt: error %v, %d records; want success with the first record", err, len(m.records))
	}
	node, err := id.FromBytes(resp.GetIssued().GetNode())
	if err != nil {
		t.Fatal(err)
	}
	for _, n := range m.nodes {
		if n != node {
			t.Errorf("response for node %s, record for node %s", node, n)
		}
	}
}

func TestOnlyNodesRenew(t *testing.T) {
	t.Parallel()
	s, _ := newTestServer(t)
	for _, c := range []rpc.Caller{{}, {Kind: rpc.User, User: "uid:0", Local: true}} {
		if _, err := s.Renew(rpc.WithCaller(t.Context(), c), &cav1.RenewRequest{Csr: newCSR(t)}); !errdefs.IsPermissionDenied(err) {
			t.Errorf("renew as %s: got %v, want permission denied", c.Key(), err)
		}
	}
	who := ca.Identity{Node: id.New(), Generation: 4}
	ctx := rpc.WithCaller(t.Context(), rpc.Caller{Kind: rpc.Node, Node: who.Node, Identity: who})
	resp, err := s.Renew(ctx, &cav1.RenewRequest{Csr: newCSR(t)})
	if err != nil || resp.GetIssued().GetRole() != modelv1.Role_ROLE_MANAGER {
		t.Errorf("renewed with role %v, error %v; want the role in the record", resp.GetIssued().GetRole(), err)
	}
}

// TestRenewLimitIsPerKey checks that repeated requests with a stolen
// old key do not use up the node's own rate limit.
func TestRenewLimitIsPerKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, _ := newTestServer(t)
		node := id.New()
		ask := func(key ca.Digest) error {
			who := ca.Identity{Node: node, Generation: 4, KeySHA256: key}
			_, err := s.Renew(rpc.WithCaller(t.Context(), rpc.Caller{Kind: rpc.Node, Node: node, Identity: who}), &cav1.RenewRequest{Csr: newCSR(t)})
			return err
		}
		slowed := 0
		for range 20 {
			if errdefs.IsResourceExhausted(ask(ca.Digest{1})) {
				slowed++
			}
		}
		if slowed != 15 {
			t.Errorf("%d of 20 requests with the old key were limited, want 15", slowed)
		}
		if err := ask(ca.Digest{2}); err != nil {
			t.Errorf("request of the node itself: %v", err)
		}
	})
}

func TestEnrollLimitIsPerAddress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, _ := newTestServer(t)
		try := func(addr string) error {
			ctx := rpc.WithCaller(t.Context(), rpc.Caller{Address: addr})
			_, err := s.Enroll(ctx, &cav1.EnrollRequest{Token: "x"})
			return err
		}
		for i := range 50 {
			if err := try("10.0.0.1:999"); !errdefs.IsPermissionDenied(err) {
				t.Fatalf("request %d: %v, want the token refused", i, err)
			}
		}
		if err := try("10.0.0.1:1000"); !errdefs.IsResourceExhausted(err) || rpc.HintOf(err) == "" {
			t.Errorf("request over the limit: %v, want resource exhausted", err)
		}
		if err := try("10.0.0.2:999"); !errdefs.IsPermissionDenied(err) {
			t.Errorf("request from another address: got %v, want the token refused", err)
		}
		time.Sleep(time.Second)
		if err := try("10.0.0.1:999"); !errdefs.IsPermissionDenied(err) {
			t.Errorf("request a second later: got %v, want the token refused", err)
		}
		for i := range 50 {
			if err := try("[2001:db8::" + string(rune('a'+i%6)) + "]:1"); !errdefs.IsPermissionDenied(err) {
				t.Fatalf("request %d from one network: got %v, want the token refused", i, err)
			}
		}
		if err := try("[2001:db8::f]:1"); !errdefs.IsResourceExhausted(err) {
			t.Errorf("another address of the same /64: %v, want resource exhausted", err)
		}
	})
}
