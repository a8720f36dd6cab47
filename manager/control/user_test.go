package control

import (
	"bytes"
	"context"
	"crypto/ecdsa"
	"testing"
	"testing/synctest"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/ca/issue"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// fakeUserCA implements UserCA with its own root.
type fakeUserCA struct {
	*issue.Issuer
	signed int
}

func newFakeUserCA(t *testing.T) *fakeUserCA {
	t.Helper()
	root, key, err := issue.NewRoot(num(200), time.Now())
	if err != nil {
		t.Fatal(err)
	}
	i, err := issue.New([][]byte{root}, key)
	if err != nil {
		t.Fatal(err)
	}
	return &fakeUserCA{Issuer: i}
}

func (c *fakeUserCA) PrepareUser(_ context.Context, p ca.UserProfile, key ca.PublicKey, now time.Time) (*modelv1.Certificate, error) {
	return c.Issuer.PrepareUser(p, key, now)
}

func (c *fakeUserCA) SignUser(_ context.Context, p ca.UserProfile, record *modelv1.Certificate, csr []byte) (chain, roots [][]byte, err error) {
	c.signed++
	chain, err = c.Issuer.SignUser(p, record, csr)
	return chain, c.Roots().DER(), err
}

// newKeyAndCSR returns a new key and a certificate request for it.
func (w *world) newKeyAndCSR() (*ecdsa.PrivateKey, []byte) {
	w.Helper()
	key, err := ca.NewKey()
	if err != nil {
		w.Fatal(err)
	}
	csr, err := ca.NewCSR(key)
	if err != nil {
		w.Fatal(err)
	}
	return key, csr
}

// alice returns a new key and the request that creates the user alice.
func (w *world) alice() (*ecdsa.PrivateKey, *controlv1.CreateUserRequest) {
	w.Helper()
	key, csr := w.newKeyAndCSR()
	return key, &controlv1.CreateUserRequest{RequestId: newRequestID(), Name: "alice", Role: modelv1.UserRole_USER_ROLE_OPERATOR, Csr: csr}
}

// person returns the identity in an issued certificate.
func (w *world) person(issued *controlv1.IssuedUser, key *ecdsa.PrivateKey) ca.UserIdentity {
	w.Helper()
	roots, err := ca.ParseBundle(issued.GetRoots())
	if err != nil {
		w.Fatal(err)
	}
	cred, err := ca.NewUserCredential(issued.GetChain(), key, roots)
	if err != nil {
		w.Fatal(err)
	}
	return cred.Identity
}

func as(ctx context.Context, who ca.UserIdentity) context.Context {
	return rpc.WithCaller(ctx, rpc.Caller{Kind: rpc.User, User: who.Name, UserIdentity: who})
}

func TestAUserIsRecordedBeforeTheCertificateIsSigned(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	key, req := w.alice()
	w.Raft.Before = func([]byte) error { return errdefs.ErrUnavailable }
	if _, err := w.CreateUser(w.Ctx(), req); !errdefs.IsUnavailable(err) {
		t.Fatalf("CreateUser while the log is unavailable: got error %v, want Unavailable", err)
	}
	if n := w.cfg.Users.(*fakeUserCA).signed; n != 0 {
		t.Fatalf("%d certificates were signed without a record, want 0", n)
	}
	w.Raft.Before = nil
	first, err := w.CreateUser(w.Ctx(), req)
	if err != nil {
		t.Fatal(err)
	}
	who := w.person(first.GetIssued(), key)
	u := w.snapshot().User(who.User)
	if who.Name != "alice" || who.Generation != 1 || u.GetRole() != modelv1.UserRole_USER_ROLE_OPERATOR || u.GetCreatedBy() != "user:uid:0" ||
		who.NotAfter.Sub(time.Unix(0, u.GetCurrent().GetIssuedAt())).Round(time.Minute) != 8*time.Hour || first.GetIssued().GetManagers().GetIndex() == 0 {
		t.Errorf("certificate %+v and record %v, want generation 1 of alice for 8h", who, u)
	}
	// The client retries with the same request, and then with the same key in a new
	// request.
	for range 2 {
		again, err := w.CreateUser(w.Ctx(), req)
		if err != nil || w.person(again.GetIssued(), key) != who {
			t.Errorf("retry: got %v, error %v; want the same certificate", again.GetIssued().GetUser(), err)
		}
		req.RequestId = newRequestID()
	}
	_, other := w.alice()
	_, err = w.CreateUser(w.Ctx(), other)
	w.WantRefusal(err, errdefs.IsAlreadyExists, "user alice already exists", "ctl user renew alice")
}

func TestAnInvalidUserIsRefused(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	_, req := w.alice()
	for want, spoil := range map[string]func(*controlv1.CreateUserRequest){
		"user name": func(q *controlv1.CreateUserRequest) { q.Name = "uid:0@" },
		"role":      func(q *controlv1.CreateUserRequest) { q.Role = 0 },
		"ttl":       func(q *controlv1.CreateUserRequest) { q.Ttl = int64(time.Second) },
		"key":       func(q *controlv1.CreateUserRequest) { q.Csr = []byte("x") },
	} {
		bad := proto.CloneOf(req)
		spoil(bad)
		_, err := w.CreateUser(w.Ctx(), bad)
		w.WantRefusal(err, errdefs.IsInvalidArgument, want, "")
	}
	if w.snapshot().CountUsers() != 0 {
		t.Error("an invalid request created a user")
	}
}

func TestAUserRenewsOnlyTheNewestCertificate(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	key, req := w.alice()
	resp, err := w.CreateUser(w.Ctx(), req)
	if err != nil {
		t.Fatal(err)
	}
	who := w.person(resp.GetIssued(), key)
	next, csr := w.newKeyAndCSR()
	renew := &controlv1.RenewUserRequest{RequestId: newRequestID(), Csr: csr}
	_, err = w.RenewUser(w.Ctx(), renew)
	w.WantRefusal(err, errdefs.IsFailedPrecondition, "no certificate to renew", "ctl user renew USER")
	_, err = w.RenewUser(as(w.Context(), who), renew)
	w.WantRefusal(err, errdefs.IsFailedPrecondition, "not renewed yet", "may be renewed from")

	w.age(who, time.Hour)
	var got ca.UserIdentity
	for range 2 { // after a lost answer, the client retries with the previous certificate
		again, err := w.RenewUser(as(w.Context(), who), renew)
		if err != nil {
			t.Fatal(err)
		}
		got = w.person(again.GetIssued(), next)
		renew.RequestId = newRequestID()
	}
	u := w.snapshot().User(who.User)
	if got.Generation != 2 || got.User != who.User || !bytes.Equal(u.GetPrevious().GetKeySha256(), who.KeySHA256[:]) || u.GetPrevious().GetSupersededAt() == 0 {
		t.Errorf("renewed certificate %+v, record %v; want generation 2 with the previous one kept", got, u)
	}
	_, csr = w.newKeyAndCSR()
	_, err = w.RenewUser(as(w.Context(), who), &controlv1.RenewUserRequest{RequestId: newRequestID(), Csr: csr})
	w.WantRefusal(err, errdefs.IsUnauthorized, "replaced by a newer one", "ctl user renew alice")
}

func TestFetchesOfCertificatesAreLimited(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1)
		served := func() (n int) {
			for range 2 * fetchBurst {
				if _, err := w.FetchUserCertificate(w.Context(), &controlv1.FetchUserCertificateRequest{}); !errdefs.IsResourceExhausted(err) {
					n++
				}
			}
			return n
		}
		first := served()
		time.Sleep(time.Second)
		if later := served(); first != fetchBurst || later != fetchRate {
			t.Errorf("%d calls were served at once and %d a second later, want %d and %d", first, later, fetchBurst, fetchRate)
		}
	})
}

func TestOnlyTheHolderOfTheRecordedKeyFetchesAValidCertificate(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	key, req := w.alice()
	created, err := w.CreateUser(w.Ctx(), req)
	if err != nil {
		t.Fatal(err)
	}
	who, index := w.person(created.GetIssued(), key), w.snapshot().Index()
	fetch := func(user, csr []byte) (*controlv1.FetchUserCertificateResponse, error) {
		return w.FetchUserCertificate(w.Context(), &controlv1.FetchUserCertificateRequest{User: user, Csr: csr})
	}
	resp, err := fetch(who.User.Bytes(), req.GetCsr())
	if err != nil || w.person(resp.GetIssued(), key) != who || w.snapshot().Index() != index {
		t.Fatalf("got %v, %v; want the same certificate and no change", resp, err)
	}
	refused := func(user, csr []byte) {
		t.Helper()
		_, err := fetch(user, csr)
		w.WantRefusal(err, errdefs.IsUnauthorized, "no valid certificate for this user and key", "ctl user renew USER")
	}
	_, other := w.newKeyAndCSR()
	unsigned := bytes.Clone(req.GetCsr())
	unsigned[len(unsigned)-1] ^= 1
	refused(who.User.Bytes(), other)
	refused(num(77).Bytes(), req.GetCsr())
	for _, csr := range [][]byte{unsigned, nil} {
		if _, err := fetch(who.User.Bytes(), csr); !errdefs.IsInvalidArgument(err) {
			t.Errorf("a request without a valid signature: got %v, want an invalid argument", err)
		}
	}
	valid := w.snapshot().User(who.User)
	for _, spoil := range []func(*modelv1.User){
		func(u *modelv1.User) { u.Current.NotAfter = time.Now().Add(-time.Second).UnixNano() },
		func(u *modelv1.User) { u.Current.Issuer = bytes.Repeat([]byte{1}, 32) },
		func(u *modelv1.User) { u.Previous, u.Current = u.GetCurrent(), &modelv1.Certificate{Generation: 2} },
	} {
		u := proto.CloneOf(valid)
		spoil(u)
		w.Do(opPutUser(u))
		refused(who.User.Bytes(), req.GetCsr())
	}
	c := proto.CloneOf(w.snapshot().Cluster())
	c.Root.Key, c.Root.External = nil, []*modelv1.ExternalCA{{Url: "https://ca.example"}}
	w.Do(opPutUser(proto.CloneOf(valid)), &logv1.Operation{Op: &logv1.Operation_PutCluster{PutCluster: c}})
	refused(who.User.Bytes(), req.GetCsr())
}

// age makes a user's certificate older.
func (w *world) age(who ca.UserIdentity, by time.Duration) {
	w.Helper()
	u := proto.CloneOf(w.snapshot().User(who.User))
	u.Current.IssuedAt -= int64(by)
	w.Do(opPutUser(u))
}

func TestAReissuedCertificateReplacesThePreviousOne(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	key, req := w.alice()
	resp, err := w.CreateUser(w.Ctx(), req)
	if err != nil {
		t.Fatal(err)
	}
	who := w.person(resp.GetIssued(), key)
	next, csr := w.newKeyAndCSR()
	again, err := w.ReissueUser(w.Ctx(), &controlv1.ReissueUserRequest{RequestId: newRequestID(), Ref: "alice", Ttl: int64(time.Hour), Csr: csr})
	if err != nil {
		t.Fatal(err)
	}
	got, u := w.person(again.GetIssued(), next), w.snapshot().User(who.User)
	if got.Generation != 2 || u.GetPrevious() != nil || time.Duration(u.GetTtl()) != time.Hour {
		t.Errorf("reissued certificate %+v, record %v; want generation 2 without a previous one", got, u)
	}
	_, err = w.ReissueUser(w.Ctx(), &controlv1.ReissueUserRequest{RequestId: newRequestID(), Ref: "bob", Csr: csr})
	w.WantRefusal(err, errdefs.IsNotFound, "user bob not found", "")
}

func TestUsersAreListedAndRemoved(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	_, req := w.alice()
	if _, err := w.CreateUser(w.Ctx(), req); err != nil {
		t.Fatal(err)
	}
	list, err := w.ListUsers(w.Ctx(), &controlv1.ListUsersRequest{})
	if err != nil || len(list.GetUsers()) != 1 || list.GetNow() == 0 {
		t.Fatalf("ListUsers = %v, %v; want one user", list, err)
	}
	one, err := w.GetUser(w.Ctx(), &controlv1.GetUserRequest{Ref: id.Of(list.GetUsers()[0].GetId()).Short()})
	if err != nil || one.GetUser().GetName() != "alice" {
		t.Fatalf("GetUser by id prefix = %v, %v; want alice", one, err)
	}
	remove := &controlv1.RemoveUserRequest{RequestId: newRequestID(), Ref: "alice"}
	for range 2 {
		if _, err := w.RemoveUser(w.Ctx(), remove); err != nil {
			t.Fatal(err)
		}
	}
	_, err = w.GetUser(w.Ctx(), &controlv1.GetUserRequest{Ref: "alice"})
	w.WantRefusal(err, errdefs.IsNotFound, "user alice not found", "")
	if _, err := w.CreateUser(w.Ctx(), req); err == nil { // the stored answer refers to the removed user
		t.Error("the retry of CreateUser restored a removed user")
	}
	req.RequestId = newRequestID()
	if _, err := w.CreateUser(w.Ctx(), req); err != nil {
		t.Errorf("reuse of the name of a removed user: got error %v, want nil", err)
	}
	managers, err := w.ListManagers(w.Ctx(), &controlv1.ListManagersRequest{})
	if err != nil || managers.GetManagers().GetIndex() != w.snapshot().Index() || len(managers.GetRoots()) != 1 {
		t.Errorf("ListManagers = %v, %v; want the current index and one root", managers, err)
	}
}
