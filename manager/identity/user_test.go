package identity_test

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/store"
	cav1 "github.com/skep-project/skep/proto/skep/ca/v1"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	asViewer = modelv1.UserRole_USER_ROLE_VIEWER
	asAdmin  = modelv1.UserRole_USER_ROLE_ADMIN
)

// certified creates a certificate of a user without a record.
func (tc *testCluster) certified(t *testing.T, user id.ID, generation uint64, at time.Time, life time.Duration) (*ca.UserCredential, *modelv1.Certificate) {
	t.Helper()
	key := newKey(t)
	csr, err := ca.NewCSR(key)
	if err != nil {
		t.Fatal(err)
	}
	pub, err := ca.ParseCSR(csr)
	if err != nil {
		t.Fatal(err)
	}
	p := ca.UserProfile{Cluster: tc.id, User: user, Name: "alice", Generation: generation, Lifetime: life}
	record, err := tc.issuer.PrepareUser(p, pub, at)
	if err != nil {
		t.Fatal(err)
	}
	chain, err := tc.issuer.SignUser(p, record, csr)
	if err != nil {
		t.Fatal(err)
	}
	cred, err := ca.NewUserCredential(chain, key, tc.issuer.Roots())
	if err != nil {
		t.Fatal(err)
	}
	return cred, record
}

// user creates a user with a record.
func (tc *testCluster) user(t *testing.T, role modelv1.UserRole) *ca.UserCredential {
	t.Helper()
	cred, record := tc.certified(t, id.New(), 1, time.Now(), time.Hour)
	tc.update(t, func(tx *store.Tx) error {
		return tx.PutUser(&modelv1.User{Id: cred.Identity.User.Bytes(), Name: "alice", Role: role, Current: record})
	})
	return cred
}

func (tc *testCluster) editUser(t *testing.T, x id.ID, change func(*modelv1.User)) {
	t.Helper()
	tc.update(t, func(tx *store.Tx) error {
		u := proto.CloneOf(tx.User(x))
		change(u)
		return tx.PutUser(u)
	})
}

func (tc *testCluster) call(t *testing.T, to *host, as *ca.UserCredential) controlv1.ControlClient {
	t.Helper()
	cc, err := rpc.Dial(to.address, rpc.UserTLS(as, rpc.Peer{}))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cc.Close() })
	return controlv1.NewControlClient(cc)
}

func look(t *testing.T, api controlv1.ControlClient) error {
	t.Helper()
	_, err := api.GetCluster(t.Context(), &controlv1.GetClusterRequest{})
	return err
}

func TestUserRoleComesFromRecord(t *testing.T) {
	t.Parallel()
	tc := newTestCluster(t)
	m := tc.serve(t, tc.node(t, asManager))
	alice := tc.user(t, asViewer)
	api := tc.call(t, m, alice)
	resp, err := api.GetCluster(t.Context(), &controlv1.GetClusterRequest{})
	if err != nil || resp.GetManagerAddresses()[0] != "user:alice" {
		t.Fatalf("GetCluster by a viewer = %v, %v; want user:alice", resp, err)
	}
	remove := func() error {
		_, err := api.RemoveNode(t.Context(), &controlv1.RemoveNodeRequest{Ref: "n"})
		return err
	}
	if err := remove(); !errdefs.IsPermissionDenied(err) || !strings.Contains(err.Error(), "viewer") {
		t.Errorf("RemoveNode by a viewer = %v, want PermissionDenied", err)
	}
	// The same connection gets another role, because the role is in the record and not in
	// the certificate.
	tc.editUser(t, alice.Identity.User, func(u *modelv1.User) { u.Role = asAdmin })
	if err := remove(); !errdefs.IsNotFound(err) || !strings.Contains(err.Error(), "for user:alice via") {
		t.Errorf("RemoveNode by an admin = %v, want the response of the handler", err)
	}
	tc.update(t, func(tx *store.Tx) error { return tx.Delete(store.KindUser, alice.Identity.User.Bytes()) })
	if err := look(t, api); !errdefs.IsPermissionDenied(err) || !strings.Contains(err.Error(), "user alice was removed") {
		t.Errorf("GetCluster by a removed user = %v, want PermissionDenied", err)
	}
}

func TestForwardedCallKeepsUser(t *testing.T) {
	t.Parallel()
	tc := newTestCluster(t)
	leader, follower := tc.serve(t, tc.node(t, asManager)), tc.serve(t, tc.node(t, asManager))
	follower.leads.Store(false)
	follower.leader.Store(leader)
	alice := tc.user(t, asAdmin)
	_, err := tc.call(t, follower, alice).RemoveNode(t.Context(), &controlv1.RemoveNodeRequest{Ref: "n"})
	if want := "remove for user:alice via " + follower.holder.Get().Identity.Node.String(); !errdefs.IsNotFound(err) || !strings.Contains(err.Error(), want) {
		t.Errorf("call through a follower: %v, want %q", err, want)
	}
}

func TestUserCannotForwardCalls(t *testing.T) {
	t.Parallel()
	tc := newTestCluster(t)
	m := tc.serve(t, tc.node(t, asManager))
	ctx := metadata.AppendToOutgoingContext(t.Context(), "skep-forwarded", "1", "skep-caller-bin", `{"kind":2,"user":"uid:0"}`)
	_, err := tc.call(t, m, tc.user(t, asViewer)).RemoveNode(ctx, &controlv1.RemoveNodeRequest{Ref: "n"})
	if !errdefs.IsPermissionDenied(err) || !strings.Contains(err.Error(), "may not forward calls") {
		t.Errorf("call forwarded by a viewer: %v, want PermissionDenied", err)
	}
}

func TestUserCertificateMustMatchRecord(t *testing.T) {
	t.Parallel()
	tc := newTestCluster(t)
	m := tc.serve(t, tc.node(t, asManager))
	alice := tc.user(t, asViewer)
	next, record := tc.certified(t, alice.Identity.User, 2, time.Now(), time.Hour)
	supersede := func(ago time.Duration) {
		tc.editUser(t, alice.Identity.User, func(u *modelv1.User) {
			if u.GetPrevious() == nil {
				u.Previous, u.Current = u.GetCurrent(), record
			}
			u.Previous.SupersededAt = time.Now().Add(-ago).UnixNano()
		})
	}
	supersede(0)
	if err := errors.Join(look(t, tc.call(t, m, alice)), look(t, tc.call(t, m, next))); err != nil {
		t.Errorf("calls just after a renewal: %v, want nil", err)
	}
	supersede(2 * time.Minute)
	former := tc.call(t, m, alice)
	if err := look(t, former); !errdefs.IsUnauthorized(err) || !strings.Contains(rpc.HintOf(err), "ctl user renew alice") {
		t.Errorf("call with the previous certificate after two minutes: %v, hint %q; want Unauthenticated", err, rpc.HintOf(err))
	}
	// It may still repeat the request for its successor.
	if _, err := former.RenewUser(t.Context(), &controlv1.RenewUserRequest{}); !errdefs.IsNotImplemented(err) {
		t.Errorf("renewal with the previous certificate: %v, want it accepted", err)
	}
	tc.editUser(t, alice.Identity.User, func(u *modelv1.User) { u.Previous = nil })
	if err := look(t, tc.call(t, m, alice)); !errdefs.IsUnauthorized(err) {
		t.Errorf("call with an unrecorded previous certificate: %v, want Unauthenticated", err)
	}
	forged, _ := tc.certified(t, alice.Identity.User, 2, time.Now(), time.Hour)
	if err := look(t, tc.call(t, m, forged)); !errdefs.IsUnauthorized(err) {
		t.Errorf("call with another key of the same generation: %v, want Unauthenticated", err)
	}
	far, _ := tc.certified(t, alice.Identity.User, 9, time.Now(), time.Hour)
	if err := look(t, tc.call(t, m, far)); !errdefs.IsUnauthorized(err) || !strings.Contains(err.Error(), "restored") {
		t.Errorf("call with an unrecorded generation: %v, want Unauthenticated", err)
	}
}

func TestReplicaCatchesUpForNewUser(t *testing.T) {
	t.Parallel()
	tc := newTestCluster(t)
	m := tc.serve(t, tc.node(t, asManager))
	cred, record := tc.certified(t, id.New(), 1, time.Now(), time.Hour)
	arrive := func() error {
		if tc.store.Snapshot().User(cred.Identity.User) == nil {
			tc.update(t, func(tx *store.Tx) error {
				return tx.PutUser(&modelv1.User{Id: cred.Identity.User.Bytes(), Name: "alice", Role: asViewer, Current: record})
			})
		}
		return nil
	}
	m.barrier.Store(&arrive)
	if err := look(t, tc.call(t, m, cred)); err != nil {
		t.Errorf("call of a user created just now: %v, want nil", err)
	}
}

func TestExpiredUserCertificateError(t *testing.T) {
	t.Parallel()
	tc := newTestCluster(t)
	m := tc.serve(t, tc.node(t, asManager))
	late, record := tc.certified(t, id.New(), 1, time.Now().Add(-3*time.Hour), 2*time.Hour)
	tc.update(t, func(tx *store.Tx) error {
		return tx.PutUser(&modelv1.User{Id: late.Identity.User.Bytes(), Name: "alice", Role: asAdmin, Current: record})
	})
	if err := look(t, tc.call(t, m, late)); !errdefs.IsUnauthorized(err) || !strings.Contains(err.Error(), "certificate of user alice expired at ") {
		t.Errorf("GetCluster = %v, want an error with the expiry time", err)
	}
}

func TestOutOfContactUserGetsOnlyStaleReads(t *testing.T) {
	t.Parallel()
	tc := newTestCluster(t)
	m := tc.serve(t, tc.node(t, asManager))
	api := tc.call(t, m, tc.user(t, asViewer))
	m.contact.Store(false)
	if err := look(t, api); !errdefs.IsUnavailable(err) || !strings.Contains(err.Error(), "out of contact") {
		t.Errorf("read out of contact: %v, want Unavailable", err)
	}
	asked := m.stale.Load()
	if _, err := api.GetCluster(rpc.Stale(t.Context()), &controlv1.GetClusterRequest{}); err != nil || m.stale.Load() == asked {
		t.Errorf("stale read: %v with %d calls of StaleOK, want nil with at least one", err, m.stale.Load()-asked)
	}
}

func TestRemovingUserClosesStreams(t *testing.T) {
	t.Parallel()
	tc := newTestCluster(t)
	m := tc.serve(t, tc.node(t, asManager))
	ctx, stop := context.WithCancel(t.Context())
	watching := make(chan error, 1)
	go func() { watching <- m.auth.Watch(ctx, m.server.Recheck) }()
	defer func() { stop(); <-watching }()
	alice := tc.user(t, asViewer)
	s, err := tc.call(t, m, alice).WatchService(t.Context(), &controlv1.WatchServiceRequest{})
	if err == nil {
		_, err = s.Recv()
	}
	if err != nil {
		t.Fatal(err)
	}
	tc.update(t, func(tx *store.Tx) error { return tx.Delete(store.KindUser, alice.Identity.User.Bytes()) })
	if _, err := s.Recv(); !errdefs.IsPermissionDenied(err) || errors.Is(err, io.EOF) || !strings.Contains(err.Error(), "alice was removed") {
		t.Errorf("watch of a removed user ended with %v, want PermissionDenied", err)
	}
}

func TestUserCertificateCannotActAsNode(t *testing.T) {
	t.Parallel()
	tc := newTestCluster(t)
	m := tc.serve(t, tc.node(t, asManager))
	alice := tc.user(t, asAdmin)
	cc, err := rpc.Dial(m.address, rpc.UserTLS(alice, rpc.Peer{}))
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = cc.Close() }()
	if _, err := session(t, cc); !errdefs.IsPermissionDenied(err) {
		t.Errorf("session with a user certificate: %v, want PermissionDenied", err)
	}
	if _, err := cav1.NewAuthorityClient(cc).Renew(t.Context(), &cav1.RenewRequest{}); !errdefs.IsPermissionDenied(err) {
		t.Errorf("node renewal with a user certificate: %v, want PermissionDenied", err)
	}
	// A client with a user certificate accepts neither a user nor a worker as a manager.
	for name, cert := range map[string]*tls.Certificate{"user": alice.TLS(), "worker": tc.node(t, asWorker).Get().TLS()} {
		l, err := tls.Listen("tcp", "127.0.0.1:0", &tls.Config{Certificates: []tls.Certificate{*cert}, MinVersion: tls.VersionTLS13, NextProtos: []string{"h2"}})
		if err != nil {
			t.Fatal(err)
		}
		srv := grpc.NewServer()
		done := make(chan error, 1)
		go func() { done <- srv.Serve(l) }()
		err = look(t, tc.call(t, &host{address: l.Addr().String()}, alice))
		if !errdefs.IsUnavailable(err) || !strings.Contains(err.Error(), "worker's certificate") && !strings.Contains(err.Error(), "certificate:") {
			t.Errorf("connection to a %s at a manager's address: %v, want Unavailable", name, err)
		}
		srv.Stop()
		<-done
	}
}

func TestUserOfAnotherClusterIsRefused(t *testing.T) {
	t.Parallel()
	tc, other := newTestCluster(t), newTestCluster(t)
	m := tc.serve(t, tc.node(t, asManager))
	stranger := other.user(t, asAdmin)
	if err := look(t, tc.call(t, m, stranger)); !errdefs.IsUnavailable(err) {
		t.Errorf("client of another swarm: %v, want Unavailable", err)
	}
	// This client trusts the roots of this cluster but presents a certificate of the
	// other one.
	conf := rpc.UserTLS(tc.user(t, asViewer), rpc.Peer{})
	conf.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return stranger.TLS(), nil }
	cc, err := rpc.Dial(m.address, conf)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = cc.Close() }()
	if err := look(t, controlv1.NewControlClient(cc)); !errdefs.IsUnavailable(err) {
		t.Errorf("certificate of another swarm: %v, want Unavailable", err)
	}
}
