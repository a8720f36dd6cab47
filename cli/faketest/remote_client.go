package faketest

import (
	"bytes"
	"context"
	"crypto/ecdsa"
	"log/slog"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/ca/issue"
	"github.com/skep-project/skep/cli"
	"github.com/skep-project/skep/cli/contextstore"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	cav1 "github.com/skep-project/skep/proto/skep/ca/v1"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A RemoteClient is a machine without a daemon. Its user has the context "far" for the manager
// dev01, which listens on the loopback interface.
type RemoteClient struct {
	t    testing.TB
	home string
	// Address is the manager's host:port.
	Address string
	// NextRoot is the root in DER that signs the renewed certificate of the user.
	NextRoot []byte
}

// RemoteClient returns a machine whose user, alice, has the given role. The manager serves until the
// test ends.
func (s *Swarm) RemoteClient(t testing.TB, role modelv1.UserRole) *RemoteClient {
	t.Helper()
	c := &RemoteClient{t: t, home: t.TempDir()}
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	root, key, err := issue.NewRoot(idOf("cluster"), time.Now())
	must(err)
	next, nextKey, err := issue.NewRoot(idOf("cluster"), time.Now())
	must(err)
	i, err := issue.New([][]byte{root, next}, key)
	must(err)
	nextIssuer, err := issue.New([][]byte{next, root}, nextKey)
	must(err)
	s.renewal = newUserRenewal(nextIssuer, role, c.Address)
	c.NextRoot = next
	own, err := credential(i, time.Now().Add(-s.ClockAhead))
	must(err)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(err)
	c.Address = l.Addr().String()
	holder := &ca.Holder{}
	holder.Set(own)
	srv, err := rpc.NewServer(rpc.Config{Leader: leader{s}, Authorizer: userAuthorizer{role: role}, Credential: holder, Log: slog.New(slog.DiscardHandler)})
	must(err)
	s.mount(srv)
	var wg sync.WaitGroup
	wg.Go(func() { _ = srv.ServeTLS(l) }) // ends when Stop is called
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), 0)
		defer cancel()
		srv.Stop(ctx)
		wg.Wait()
	})
	who, err := newUserContext(i, role, c.Address)
	must(err)
	must(contextstore.Open(c.getenv).Add("far", who))
	return c
}

func (c *RemoteClient) lookup(name string) (string, bool) {
	return c.getenv(name), name == "XDG_CONFIG_HOME"
}

func (c *RemoteClient) getenv(name string) string {
	return map[string]string{"XDG_CONFIG_HOME": c.home}[name]
}

// Run runs ctl on the machine.
func (c *RemoteClient) Run(args ...string) Result {
	c.t.Helper()
	var out, errs bytes.Buffer
	code := cli.Main(c.t.Context(), append([]string{"ctl"}, args...), iostreams.Streams{
		Out: &out, Err: &errs, In: &bytes.Buffer{}, LookupEnv: c.lookup, Poll: time.Millisecond, Now: func() time.Time { return Epoch },
	})
	return Result{Out: out.String(), Err: errs.String(), Code: code}
}

func idOf(name string) (x id.ID) {
	copy(x[:], ID(name))
	return x
}

// credential returns a credential for dev01, issued at the given time.
func credential(i *issue.Issuer, at time.Time) (*ca.Credential, error) {
	key, csr, pub, err := newKey()
	if err != nil {
		return nil, err
	}
	record, err := i.Prepare(ca.Profile{Cluster: idOf("cluster"), Node: idOf("dev01"), Role: modelv1.Role_ROLE_MANAGER, Generation: 1, Lifetime: time.Hour}, pub, at)
	if err != nil {
		return nil, err
	}
	chain, err := i.Sign(idOf("cluster"), idOf("dev01"), record, csr)
	if err != nil {
		return nil, err
	}
	return ca.NewCredential(chain, key, i.Roots(), time.Now())
}

// newUserContext returns the context of the user alice.
func newUserContext(i *issue.Issuer, role modelv1.UserRole, address string) (*contextstore.Context, error) {
	key, csr, _, err := newKey()
	if err != nil {
		return nil, err
	}
	issued, err := issueUser(i, role, address, 1, csr)
	if err != nil {
		return nil, err
	}
	return contextstore.New(issued, key, time.Now())
}

// issueUser issues a certificate for the user alice.
func issueUser(i *issue.Issuer, role modelv1.UserRole, address string, generation uint64, csr []byte) (*controlv1.IssuedUser, error) {
	pub, err := ca.ParseCSR(csr)
	if err != nil {
		return nil, err
	}
	p := ca.UserProfile{Cluster: idOf("cluster"), User: idOf("alice"), Name: "alice", Generation: generation, Lifetime: time.Hour}
	record, err := i.PrepareUser(p, pub, time.Now())
	if err != nil {
		return nil, err
	}
	chain, err := i.SignUser(p, record, csr)
	if err != nil {
		return nil, err
	}
	return &controlv1.IssuedUser{
		Cluster: ID("cluster"), Chain: chain, Roots: i.Roots().DER(), User: &modelv1.User{Name: "alice", Role: role},
		Managers: &cav1.ManagerList{Index: 1, Managers: []*cav1.Manager{{Node: ID("dev01"), Address: address}}},
	}, nil
}

func newKey() (key *ecdsa.PrivateKey, csr []byte, pub ca.PublicKey, err error) {
	if key, err = ca.NewKey(); err != nil {
		return nil, nil, pub, err
	}
	if csr, err = ca.NewCSR(key); err != nil {
		return nil, nil, pub, err
	}
	pub, err = ca.ParseCSR(csr)
	return key, csr, pub, err
}

// userAuthorizer is an Authorizer that accepts every user and no node.
type userAuthorizer struct{ role modelv1.UserRole }

func (userAuthorizer) Node(context.Context, rpc.Proof) (modelv1.Role, error) {
	return 0, rpc.Errorf(errdefs.ErrPermissionDenied, "no node is known here")
}

func (userAuthorizer) Member(context.Context, rpc.Proof) error {
	return rpc.Errorf(errdefs.ErrPermissionDenied, "no member is known here")
}

func (a userAuthorizer) User(context.Context, rpc.UserProof) (modelv1.UserRole, error) {
	return a.role, nil
}

// ListManagers implements the Control service. It returns an empty list, so that the
// client keeps the manager in its context.
func (s *Swarm) ListManagers(context.Context, *controlv1.ListManagersRequest) (*controlv1.ListManagersResponse, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return &controlv1.ListManagersResponse{}, s.recordCall("ListManagers")
}
